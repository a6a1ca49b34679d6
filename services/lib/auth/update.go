package auth

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/logpb"
)

// EncodeChanges returns the state as the changes that have led to it, for the holder of an earlier version.
func (s *State) EncodeChanges(changes []*logpb.AuthChange) []byte {
	update := s.head()
	update.Changes = changes
	return mustMarshal(update)
}

// Update returns the state that the result of Encode or EncodeChanges describes. Changes must begin at the version
// of s, which may be nil otherwise.
func (s *State) Update(b []byte) (*State, error) {
	var update logpb.AuthState
	err := proto.Unmarshal(b, &update)
	if err != nil {
		return nil, fmt.Errorf("auth state: %w", err)
	}
	if len(update.Changes) == 0 {
		return decode(&update)
	}
	if s == nil || s.Version+uint64(len(update.Changes)) != update.Version {
		return nil, fmt.Errorf("auth state: the changes up to version %d do not begin at the copy's version", update.Version)
	}
	for _, change := range update.Changes {
		var r etcdserverpb.InternalRaftRequest
		err := proto.Unmarshal(change.Request, &r)
		if err != nil {
			return nil, fmt.Errorf("auth change: %w", err)
		}
		changed, err := s.Next(&r, change.Secret)
		if err != nil {
			return nil, fmt.Errorf("auth change after version %d: %w", s.Version, err)
		}
		s = changed.State
	}
	update.Changes = nil
	if !proto.Equal(s.head(), &update) {
		return nil, fmt.Errorf("auth state: the changes do not lead to the store's state of version %d", update.Version)
	}
	return s, nil
}
