package lease

import (
	"context"
	"sync"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/gatewayd/internal/shed"
)

// movableTTLMin is the shortest TTL, in seconds, of a lease whose stream may move. clientv3 renews a lease after a third of
// its TTL. It pauses for half a second before it opens another stream, and may have to log in.
const movableTTLMin = 10

// streams are the keep-alive streams that serve more than one request.
type streams struct {
	mu   sync.Mutex
	open map[*openStream]struct{}
}

type openStream struct {
	ctx context.Context
	// moved is closed when the stream must end.
	moved chan struct{}
	// ttlMin is the shortest TTL that the stream has returned, or 0. The lock of streams guards it.
	ttlMin int64
}

func (all *streams) add(ctx context.Context) *openStream {
	s := &openStream{ctx: ctx, moved: make(chan struct{})}
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.open == nil {
		all.open = map[*openStream]struct{}{}
	}
	all.open[s] = struct{}{}
	return s
}

func (all *streams) remove(s *openStream) {
	all.mu.Lock()
	defer all.mu.Unlock()
	delete(all.open, s)
}

// renewed records the TTL of a response. Only the stream's goroutine calls it.
func (all *streams) renewed(s *openStream, ttl int64) {
	if ttl > 0 && (s.ttlMin == 0 || ttl < s.ttlMin) {
		all.mu.Lock()
		defer all.mu.Unlock()
		s.ttlMin = ttl
	}
}

// Streams returns the number of keep-alive streams.
func (s *Server) Streams() int64 {
	s.streams.mu.Lock()
	defer s.streams.mu.Unlock()
	return int64(len(s.streams.open))
}

// Shed ends streams of clientv3 on old connections, within a quota, and returns their number.
func (s *Server) Shed(_ context.Context, q *shed.Quota) (moved int) {
	s.streams.mu.Lock()
	defer s.streams.mu.Unlock()
	examined := 0
	for one := range s.streams.open {
		if examined == shed.ExaminedMax {
			break
		}
		if one.ttlMin < movableTTLMin || !rpc.Resumes(one.ctx) || listener.Draining(one.ctx).Err() == nil {
			continue
		}
		examined++
		if !s.MayReopen(one.ctx) {
			continue
		}
		if q.Take(one.ctx, 1) {
			close(one.moved)
			delete(s.streams.open, one)
			moved++
		}
	}
	return moved
}
