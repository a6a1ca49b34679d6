package follow

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

// reading is the result of a linearizable read that began at the local time began.
type reading struct {
	revision int64
	term     uint64
	began    time.Time
}

// poller reads the source's revision at an interval. It continues while the handler blocks, so that
// the next batch has a recent SourceRevision.
type poller struct {
	member    *member
	clusterID uint64
	latest    atomic.Pointer[reading]
	updated   chan struct{}
	failed    chan error
}

// newPoller checks the member against a position, and keeps the result as the first reading.
func newPoller(ctx context.Context, m *member, from Position) (*poller, error) {
	p := &poller{member: m, clusterID: from.ClusterID, updated: make(chan struct{}, 1), failed: make(chan error, 1)}
	p.latest.Store(&reading{revision: from.Revision, term: from.Term})
	return p, p.poll(ctx)
}

func (p *poller) poll(ctx context.Context) error {
	previous, began := p.latest.Load(), time.Now()
	header, err := p.member.check(ctx, Position{ClusterID: p.clusterID, Term: previous.term, Revision: previous.revision})
	if err != nil {
		return err
	}
	p.latest.Store(&reading{revision: header.GetRevision(), term: header.GetRaftTerm(), began: began})
	clock.Wake(p.updated)
	return nil
}

// run polls until a read fails or ctx ends.
func (p *poller) run(ctx context.Context) {
	ticker := time.NewTicker(p.member.limits.poll)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		if err := p.poll(ctx); err != nil {
			p.failed <- err
			return
		}
	}
}
