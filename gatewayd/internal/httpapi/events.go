package httpapi

import (
	"sync"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

// sharedBytesMax limits the recent watch responses that sharedEvents keeps, in both encodings.
const sharedBytesMax = 4 << 20

// sharedEvents is a Marshaler that encodes equal watch responses once. The watchers of one range receive equal
// responses at about the same time, because each usually has its own stream and therefore the ID 0.
type sharedEvents struct {
	runtime.Marshaler

	mu     sync.RWMutex
	recent map[string][]byte // JSON by protobuf encoding
	bytes  int
}

// Marshal implements runtime.Marshaler. The caller must not modify the result.
func (s *sharedEvents) Marshal(v any) ([]byte, error) {
	chunk, _ := v.(map[string]any) // grpc-gateway wraps each message of a stream
	response, _ := chunk["result"].(*etcdserverpb.WatchResponse)
	if len(response.GetEvents()) == 0 || proto.Size(response) > sharedBytesMax/4 {
		return s.Marshaler.Marshal(v)
	}
	key, err := proto.Marshal(response)
	if err != nil {
		return nil, err
	}
	s.mu.RLock()
	encoded, ok := s.recent[string(key)]
	s.mu.RUnlock()
	if ok {
		return encoded, nil
	}
	if encoded, err = s.Marshaler.Marshal(v); err == nil {
		s.keep(string(key), encoded)
	}
	return encoded, err
}

// keep adds a response. At the limit, it first drops all others.
func (s *sharedEvents) keep(key string, encoded []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	size := len(key) + len(encoded)
	if s.recent == nil || s.bytes+size > sharedBytesMax {
		s.recent, s.bytes = make(map[string][]byte), 0
	}
	s.recent[key], s.bytes = encoded, s.bytes+size
}
