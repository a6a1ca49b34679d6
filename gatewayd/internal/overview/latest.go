package overview

import (
	"context"
	"time"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

// staleAfter is how long a request with AllowStale waits for a new summary.
const staleAfter = 250 * time.Millisecond

// Get returns a summary of the cluster, which the caller must not modify.
//
// A frozen daemon delays a summary by askMax. A request with AllowStale then receives the previous summary, and the
// new summary completes in the background for the next request.
func (s *Server) Get(ctx context.Context, r *gatewaypb.GetRequest) (*gatewaypb.Cluster, error) {
	if !r.GetAllowStale() || s.previous() == nil {
		return s.refresh(ctx), nil
	}
	select {
	case <-s.refreshes.DoChan("", func() (any, error) { return s.refresh(context.Background()), nil }):
	case <-time.After(staleAfter):
	}
	return s.previous(), nil
}

func (s *Server) previous() *gatewaypb.Cluster {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.latest
}

// Recent returns a summary without loads, for scrapes and probes. All calls within one second share a summary, because
// anybody can make them. If ctx ends first, Recent returns the previous summary, or nil.
func (s *Server) Recent(ctx context.Context) *gatewaypb.Cluster {
	done := s.refreshes.DoChan("recent", func() (any, error) {
		if s.recent.Load().GetCollected() != time.Now().Unix() {
			s.recent.Store(s.collect(context.Background(), false))
		}
		return nil, nil
	})
	select {
	case <-done:
	case <-ctx.Done():
	}
	return s.recent.Load()
}

// refresh collects a summary and stores it. Members that do not respond keep their previous LastSeen.
func (s *Server) refresh(ctx context.Context) *gatewaypb.Cluster {
	summary := s.collect(ctx, true)
	s.mu.Lock()
	defer s.mu.Unlock()
	lastSeen := make(map[string]int64)
	for _, m := range s.latest.GetMembers() {
		lastSeen[m.Id] = m.LastSeen
	}
	for _, m := range summary.Members {
		m.LastSeen = max(m.LastSeen, lastSeen[m.Id])
	}
	if ctx.Err() == nil { // in the summary of a canceled request, healthy members appear to be down
		s.latest = summary
	}
	return summary
}
