package workload

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// searchWithin limits the search for an order of the calls of one group.
	searchWithin = 2 * time.Minute
	// leasesWithin covers a lease that has just been renewed, and a lessor that has just begun.
	leasesWithin = 30 * time.Second
)

// Check returns the guarantees that the cluster has broken. The caller must have called Stop and ended all faults.
// The endpoints must cover the given number of members. A drawing of a history that is not linearizable goes to dir.
func (w *Workload) Check(ctx context.Context, endpoints []string, members int, dir string) []string {
	defer context.AfterFunc(ctx, func() { w.stopWatchers(ctx.Err()) })()
	findings := slices.Concat(w.EarlyExpiries(), w.lister.firstFindings(), w.leasesEnd(ctx))
	end, err := w.put(ctx, w.lastKey())
	if err != nil {
		return append(findings, err.Error())
	}
	w.watching.Wait()
	is, err := w.readTruth(ctx)
	if err != nil {
		return append(findings, err.Error())
	}
	for _, watcher := range w.watchers {
		findings = append(findings, is.watched(watcher)...)
	}
	history := is.resolve(w.load.history)
	return slices.Concat(findings, w.sameEverywhere(ctx, endpoints, members, end), is.prevs(), is.answered(w.load), inOrder(history),
		linearizable(history, dir))
}

// linearizable searches each group for an order of its calls that explains their answers.
func linearizable(history []porcupine.Operation, dir string) []string {
	groups := make(map[group][]porcupine.Operation)
	for _, op := range history {
		g := op.Input.(call).group
		groups[g] = append(groups[g], op)
	}
	for _, g := range slices.Sorted(maps.Keys(groups)) { // porcupine would hold all searches at once
		switch porcupine.CheckOperationsTimeout(model, groups[g], searchWithin) {
		case porcupine.Unknown:
			return []string{fmt.Sprintf("no verdict on the history within %v", searchWithin)}
		case porcupine.Illegal:
			_, info := porcupine.CheckOperationsVerbose(model, groups[g], searchWithin)
			drawing := filepath.Join(dir, "history.html")
			if err := porcupine.VisualizePath(model, info, drawing); err != nil {
				drawing = err.Error()
			}
			return []string{"the history is not linearizable: " + drawing}
		}
	}
	return nil
}

// leasesEnd waits until the keys of the lease holders are gone.
func (w *Workload) leasesEnd(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, leasesWithin)
	defer cancel()
	for {
		resp, err := w.clients[0].Get(ctx, w.prefix()+"leased/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err == nil && resp.Count == 0 {
			return nil
		}
		if w.pause(ctx) != nil {
			return []string{fmt.Sprintf("leases of %d s are there after %v: %v, %v", leasedTTL, leasesWithin, resp, err)}
		}
	}
}

// sameEverywhere waits until the stores behind all endpoints have reached a revision, and compares them.
func (w *Workload) sameEverywhere(ctx context.Context, endpoints []string, members int, revision int64) []string {
	for {
		hashes, err := w.hashAll(ctx, endpoints, members, revision)
		switch {
		case err == nil && len(hashes) == 1:
			return nil
		case err == nil:
			return []string{fmt.Sprintf("stores differ at revision %d: %v", revision, hashes)}
		case w.pause(ctx) != nil:
			return []string{err.Error()}
		}
	}
}

// hashAll returns the endpoints by the hashes of their stores. It fails if a compaction makes the hashes incomparable.
func (w *Workload) hashAll(ctx context.Context, endpoints []string, members int, revision int64) (map[uint32][]string, error) {
	hashes, asked := make(map[uint32][]string), make(map[uint64]bool)
	compacted := make(map[int64]bool)
	for _, endpoint := range endpoints {
		resp, err := w.clients[0].HashKV(ctx, endpoint, revision)
		if err != nil {
			return nil, fmt.Errorf("no hash of %s: %w", endpoint, err)
		}
		hashes[resp.Hash], asked[resp.Header.MemberId] = append(hashes[resp.Hash], endpoint), true
		compacted[resp.CompactRevision] = true
	}
	if len(compacted) > 1 {
		return nil, fmt.Errorf("the stores are compacted to different revisions: %v", slices.Sorted(maps.Keys(compacted)))
	}
	if len(asked) < members {
		return nil, fmt.Errorf("the endpoints are bound to %d of %d members", len(asked), members)
	}
	return hashes, nil
}
