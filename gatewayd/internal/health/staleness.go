package health

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/services/lib/logid"
)

const (
	// StalenessPeriodMax is the longest period of a Monitor that a Staleness follows.
	StalenessPeriodMax = time.Second
	// StalenessMin is the lowest limit that outlasts this period and the detection of a failed link.
	StalenessMin = 5 * time.Second
)

// Staleness decides whether a gateway may serve from its cache without the cluster.
type Staleness struct {
	Limit time.Duration
	// reached is the latest confirmation that the cache has reached, or nil.
	reached atomic.Pointer[confirmation]
}

// Follow waits for the cache to reach each confirmation. It returns ctx's error.
func (s *Staleness) Follow(ctx context.Context, m *Monitor, awaitCache func(context.Context, logid.ID) bool) error {
	for c := m.latest.Load(); ; c = m.latest.Load() {
		attempt, cancel := m.config.Edge.Limit(ctx)
		if !c.asked.IsZero() && awaitCache(attempt, c.at) {
			s.reached.Store(c)
		}
		cancel()
		select {
		case <-c.replaced:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Tolerable reports whether the cache is within the limit. It is always false without Follow.
func (s *Staleness) Tolerable() bool {
	c := s.reached.Load()
	return c != nil && time.Since(c.asked) < s.Limit
}
