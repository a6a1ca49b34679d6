package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/quartet-kv/quartet/deploy/internal/follow"
)

const successorName = "/successor"

// descent says whether the cluster of a chain descends from the cluster of the previous chain. It is empty if that is unknown.
type descent string

const (
	// descentProven lets pruning delete the previous chain. Without a proof, that chain may be the only copy of its data.
	descentProven descent = "proven"
	// descentRefuted, as after a restart without data, also makes a restore ask for the chain.
	descentRefuted descent = "refuted"
)

// successor is stored with a chain that has ended. It names the next chain, whose first base may never have been uploaded.
type successor struct {
	Chain   string
	Descent descent
}

// isContinued reports whether one of the chains has a base, and is proven to descend from c.
func (c *chain) isContinued(chains []*chain) bool {
	return c.successor.Descent == descentProven &&
		slices.ContainsFunc(chains, func(next *chain) bool { return next.name == c.successor.Chain && len(next.bases) > 0 })
}

// recordSuccessor stores with the newest chain that has a base, if any, whether the first base of a new chain descends from it.
func (w *Writer) recordSuccessor(ctx context.Context, first *snapshot, history uint64) error {
	names, err := chainNames(ctx, w.target)
	if err != nil {
		return err
	}
	for _, name := range slices.Backward(names) {
		c, err := loadChain(ctx, w.target, name, w.status.currentHead())
		if err != nil {
			return err
		}
		if len(c.bases) == 0 {
			continue
		}
		d, err := w.descentFrom(ctx, c, first.position, history)
		if err != nil {
			return err
		}
		data := seal(name+successorName, successor{Chain: first.chain, Descent: d}, nil)
		return w.retry(ctx, "ending the previous chain", func() error { return putBytes(ctx, w.target, name+successorName, data) })
	}
	return nil
}

// descentFrom decides whether the source, which has the given position and history ID, descends from a chain.
func (w *Writer) descentFrom(ctx context.Context, c *chain, source follow.Position, history uint64) (descent, error) {
	plan, err := planChain(ctx, w.target, c, Point{})
	if err != nil {
		return "", err
	}
	if restored, err := w.restoredBetween(ctx, plan.end, source.Revision); restored || err != nil {
		return descentProven, err
	}
	end, err := w.endOf(ctx, c, plan.end)
	if err != nil {
		return "", err
	}
	end.ClusterID = source.ClusterID // a migration, or a restore without a bump, keeps the history but not this ID
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	switch err := w.continues(ctx, end); {
	case err == nil && len(end.Witness) > 0:
		return descentProven, nil
	case errors.Is(err, follow.ErrOtherHistory):
		return descentRefuted, nil
	case err != nil && chainEnd(err) == "":
		return "", err
	// The chain's last revision cannot be compared. A compaction proves nothing, because an empty cluster compacts too.
	case history == 0 || c.head.History == 0:
		return "", nil
	case history == c.head.History:
		return descentProven, nil
	}
	return descentRefuted, nil
}

// endOf returns the position of a chain's last revision, without the cluster ID and the term. The position has no witness
// if the last file is unreadable, or if its witness is masked with other recipients.
func (w *Writer) endOf(ctx context.Context, c *chain, revision int64) (follow.Position, error) {
	end := follow.Position{Revision: revision}
	var files []changeFile
	for file, err := range listChanges(ctx, w.target, c.name, revision-1) {
		if err != nil {
			return end, err
		}
		files = append(files, file)
	}
	base := c.bases[len(c.bases)-1]
	meta, h, err := w.lastIntact(ctx, base, files)
	switch {
	case isFileError(err):
	case err != nil:
		return end, err
	case h.Revision != revision:
	case !meta.encrypted():
		end.Witness = meta.Witness
	case meta.Recipients == w.config.Recipients.fingerprint():
		end.Witness = w.config.Recipients.mask(cmp.Or(h.File, base.name()), meta.Position).Witness
	}
	return end, nil
}

// restoredBetween reports whether a bumped restore lies between the end of a chain and the start of the next chain.
func (w *Writer) restoredBetween(ctx context.Context, end, start int64) (bool, error) {
	// A restore from this backup records the revision at which the new cluster starts, even if the bump is small.
	for object, err := range w.target.List(ctx, restoresDir, fmt.Sprintf("%s%019d", restoresDir, end)) {
		if err != nil {
			return false, err
		}
		text, _, _ := strings.Cut(strings.TrimPrefix(object.Name, restoresDir), "-")
		if revision := parseRevision(text); end < revision && revision <= start {
			return true, nil
		}
	}
	return isBumped(end, start), nil
}

// isBumped reports whether a chain begins so far above the end of an older chain that a restore must lie between them.
func isBumped(end, start int64) bool { return start-end >= unseenRevisionsMax }
