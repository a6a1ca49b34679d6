package authn

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/store"
)

// This file has the checks of key permissions that no store makes for cached reads and leases. watcher.go has those for watches.

// Rules returns the copy of the users and roles, or nil before it is loaded. Each change returns another pointer.
func (g *Guard) Rules() *auth.State { return g.state.Load() }

// RulesChanged is signaled after each change of the copy. It is for one receiver.
func (g *Guard) RulesChanged() <-chan struct{} { return g.changed }

// MayRead says whether the caller may read a range, as of a version of users and
// roles or a later one; known is false if the copy is older.
func (g *Guard) MayRead(ctx context.Context, version uint64, key, end []byte) (known bool, err error) {
	s := g.state.Load()
	if s == nil || s.Version < version {
		return false, nil
	}
	return true, s.Read(auth.CallerOf(ctx, auth.Anonymous), key, end)
}

// Lease says whether the caller may write, or else read, every key that is attached
// to a lease.
func (g *Guard) Lease(ctx context.Context, id int64, write bool) error {
	if write && g.Enabled() { // calls that read were confirmed when they were admitted
		g.confirmRenewal(ctx)
	}
	s, err := g.copied(ctx)
	if err != nil || !s.Enabled {
		return err
	}
	caller, err := g.caller(ctx, s)
	switch {
	case err != nil:
		return err
	case caller.User == "":
		return rpctypes.ErrGRPCUserEmpty
	case s.Admin(caller) == nil:
		return nil
	}
	keys, err := g.attached(ctx, id)
	if err != nil {
		return err
	}
	check := s.Read
	if write {
		check = s.Write
	}
	for _, key := range keys {
		err := check(caller, key, nil)
		if err != nil {
			return err
		}
	}
	return nil
}

func (g *Guard) attached(ctx context.Context, id int64) ([][]byte, error) {
	body, err := proto.Marshal(&etcdserverpb.LeaseTimeToLiveRequest{ID: id, Keys: true})
	if err != nil {
		return nil, err
	}
	limited, cancel := g.Edge.Limit(ctx)
	defer cancel()
	result, err := g.Reader.Read(limited, &storepb.ReadRequest{Kind: storepb.ReadRequest_LEASE, Body: body}, store.Floor{Revision: g.Edge.Floor.Revision()})
	if errors.Is(err, rpctypes.ErrGRPCLeaseNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, rpc.ReadError(ctx, err)
	}
	var record etcdserverpb.LeaseTimeToLiveResponse
	err = proto.Unmarshal(result.Body, &record)
	return record.Keys, err
}
