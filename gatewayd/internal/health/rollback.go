package health

import (
	"context"
	"fmt"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// DetectRollback returns cluster.ErrReplaced if the gateway has returned a revision which the cluster has lost, for example
// in a serializable read from an unconfirmed store. Later reads would wait for that revision. It checks once for each
// leader, and again after a time without one. Otherwise it returns ctx's error.
func (m *Monitor) DetectRollback(ctx context.Context, d members.Directory) error {
	var term logid.Term // 0 while there is no leader
	var since time.Time // when term changed
	for checked := false; ; {
		changed := d.Changed()
		view := d.View()
		c := m.latest.Load()
		if view.Leader == 0 {
			term = 0
		} else if view.Term != term {
			term = view.Term
			since = time.Now()
			checked = false
		}
		if term != 0 && !checked && !c.asked.Before(since) {
			limited, cancel := context.WithTimeout(ctx, m.config.Election)
			store, err := members.AwaitStoreAt(limited, d, c.at)
			cancel()
			checked = err == nil
			if checked && store.Revision < c.served {
				return fmt.Errorf("the cluster is at revision %d, but this gateway has served revision %d: %w", store.Revision, c.served, cluster.ErrReplaced)
			}
		}
		select {
		case <-changed:
		case <-c.replaced:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
