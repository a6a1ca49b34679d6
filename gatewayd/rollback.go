package gatewayd

import (
	"context"
	"fmt"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/logid"
)

// rollbackCheck ends a gateway that has returned a revision which the cluster has lost, for example in a serializable
// read from an unconfirmed store. Its later reads would wait for that revision.
type rollbackCheck struct {
	directory *cluster.Directory
	index     rpc.ReadIndexer
	// served returns the highest revision that the gateway has returned.
	served func() int64
	// election limits one check, and is the pause after a check without a result.
	election time.Duration
}

// run checks once for each leader, and again after a time without one. It returns cluster.ErrReplaced or ctx's error.
func (c rollbackCheck) run(ctx context.Context) error {
	var checked logid.Term // 0 while there is no leader
	for {
		changed, view := c.directory.Changed(), c.directory.View()
		var retry <-chan time.Time
		if view.Leader == 0 {
			checked = 0
		} else if view.Term != checked {
			switch done, err := c.check(ctx); {
			case err != nil:
				return err
			case done:
				checked = view.Term
			default:
				retry = clock.Next(c.election)
			}
		}
		select {
		case <-changed:
		case <-retry:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// check compares the served revision with that of a later linearizable read, which cannot be lower.
func (c rollbackCheck) check(ctx context.Context) (done bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.election)
	defer cancel()
	served := c.served()
	at, _, err := c.index.Wait(ctx)
	if err != nil {
		return false, nil
	}
	store, err := members.AwaitStoreAt(ctx, c.directory, at)
	if err != nil {
		return false, nil
	}
	if store.Revision < served {
		return true, fmt.Errorf("the cluster is at revision %d, but this gateway has served revision %d: %w", store.Revision, served, cluster.ErrReplaced)
	}
	return true, nil
}
