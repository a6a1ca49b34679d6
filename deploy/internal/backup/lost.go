package backup

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/quartet-kv/quartet/deploy/internal/follow"
)

// A chain is lost if the cluster of the next chain does not descend from it, as after a restart without data. The chain
// may then be the only copy of its data. The empty object CHAIN/lost records this, and pruning never deletes such a chain.
const lostName = "/lost"

func (w *Writer) markLost(ctx context.Context, chain string) error {
	if err := putBytes(ctx, w.target, chain+lostName, nil); err != nil {
		return err
	}
	w.log.Warn("the source does not continue a chain, which may be the only copy of a lost cluster; "+
		"the chain stays until you delete its folder", "chain", chain)
	return nil
}

// markIfLost marks this chain, which has ended, unless the source at the position next descends from the chain.
func (c *chainWriter) markIfLost(ctx context.Context, next follow.Position) error {
	end := c.buffer.position()
	if errors.Is(c.ended, follow.ErrCompacted) || isBumped(end.Revision, next.Revision) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	// A restore from this backup records the revision at which the new cluster starts, even if the bump is small.
	for object, err := range c.target.List(ctx, restoresDir, fmt.Sprintf("%s%019d", restoresDir, end.Revision)) {
		if err != nil {
			return err
		}
		start, _, _ := strings.Cut(strings.TrimPrefix(object.Name, restoresDir), "-")
		if revision := parseRevision(start); end.Revision < revision && revision <= next.Revision {
			return nil
		}
	}
	// A migration, or a restore without a bump, keeps the history but not the cluster ID and the term.
	end.ClusterID, end.Term = next.ClusterID, 0
	if err := c.continues(ctx, end); chainEnd(err) == "" {
		return err
	}
	return c.markLost(ctx, c.name)
}

// markRewound marks each chain whose successor begins below its end. This covers the chains that no writer saw end, and
// those of release 0.9.0. Pruning must call it first, because pruning moves the beginning of the successor.
func (w *Writer) markRewound(ctx context.Context, chains []*chain) error {
	var previous *chain
	for _, c := range chains {
		if len(c.bases) == 0 {
			continue
		}
		if previous != nil && !previous.lost {
			plan, err := planChain(ctx, w.target, previous, Point{})
			if err != nil {
				return err
			}
			if previous.lost = c.start() < plan.end; previous.lost {
				if err := w.markLost(ctx, previous.name); err != nil {
					return err
				}
			}
		}
		previous = c
	}
	return nil
}

// isBumped reports whether a chain begins so far above the end of an older chain that a restore must lie between them.
func isBumped(end, start int64) bool { return start-end >= unseenRevisionsMax }
