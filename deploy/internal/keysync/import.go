package keysync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/lib/keyfile"
	"github.com/quartet-kv/quartet/services/lib/keytext"
)

const (
	// requestBytesMax is the default limit of a request. Changes that fit into it must share one transaction.
	requestBytesMax = 1536 << 10
	// conflictsMax is how often a transaction is rebuilt because another client has changed one of its keys.
	conflictsMax     = 100
	shownKeyBytesMax = 100
)

// Import is one run: Plan, and optionally Apply. Unlike an undo, an import overwrites a concurrent write, unless that
// write may have followed its own. It never changes a key that has a lease.
type Import struct {
	Client *clientv3.Client
	// Progress is called before each batch of reads or writes.
	Progress func(step string, done, total int64)
	// Warnings receives the warning of a committer.
	Warnings io.Writer

	changes   []*change
	committer committer

	// observe is set by Diff. It receives each key that Plan has compared, and the cluster's version, or nil if there is none.
	observe func(*change, *mvccpb.KeyValue) error
	// revision is the revision of all reads after the first, if observe is set. Otherwise it is 0, the current revision.
	revision int64
}

// Plan compares the sorted entries with the cluster, and plans to delete the other keys under the prefixes in prune, which
// may overlap. It reads only these keys, so the user needs no permission for any other key.
func (m *Import) Plan(ctx context.Context, entries []keyfile.Entry, prune []string) error {
	for _, e := range entries {
		m.changes = append(m.changes, &change{Key: e.Key, Value: []byte(e.Value)})
	}
	_, err := m.inBatches(ctx, "comparing", m.changes, m.compare)
	for _, prefix := range slices.Compact(slices.Sorted(slices.Values(prune))) {
		covered := slices.ContainsFunc(prune, func(other string) bool { return other != prefix && strings.HasPrefix(prefix, other) })
		if err == nil && !covered {
			err = m.planPrune(ctx, entries, prefix)
		}
	}
	return err
}

// planPrune plans to delete the keys under a prefix that the sorted entries lack.
func (m *Import) planPrune(ctx context.Context, entries []keyfile.Entry, prefix string) error {
	live := cursor{client: m.Client, from: prefix, end: clientv3.GetPrefixRangeEnd(prefix), limit: 1, revision: m.revision, pinned: m.observe != nil}
	return live.each(ctx, func(kv *mvccpb.KeyValue) error {
		_, listed := slices.BinarySearchFunc(entries, string(kv.Key), func(e keyfile.Entry, key string) int { return strings.Compare(e.Key, key) })
		if listed {
			return nil
		}
		c := &change{Action: remove, Key: string(kv.Key), ModRevision: kv.ModRevision}
		if kv.Lease != 0 {
			c.Action = skip
		}
		if m.observe != nil {
			return m.observe(c, kv)
		}
		m.changes = append(m.changes, c)
		return nil
	})
}

// compare reads the keys of a batch in one transaction, sets the action and the revision of each change, and passes the
// change to observe. A key that was skipped once stays skipped.
func (m *Import) compare(ctx context.Context, batch []*change) error {
	versions, current, err := readKeys(ctx, m.Client, batch, m.revision)
	if err != nil {
		return err
	}
	if m.observe != nil && m.revision == 0 {
		m.revision = current
	}
	for i, c := range batch {
		kv := versions[i]
		c.ModRevision = kv.GetModRevision()
		switch {
		case kv.GetLease() != 0:
			c.Action = skip
		case c.Action == remove, c.Action == skip: // a skipped key may be one to prune, which has no value to write
		case kv == nil:
			c.Action = create
		case c.matches(kv):
			c.Action = equal
		default:
			c.Action = update
		}
		if m.observe == nil {
			continue
		}
		err = m.observe(c, kv)
		if err != nil {
			return err
		}
	}
	return nil
}

// Apply writes the plan, the deletions last. Its error says how many changes it has made.
func (m *Import) Apply(ctx context.Context) error {
	writes := writesIn(m.changes)
	if len(writes) == 0 {
		return nil
	}
	// A transaction whose comparison always fails shows whether the cluster accepts the largest change.
	largest := slices.MaxFunc(writes, func(a, b *change) int { return cmp.Compare(a.size(), b.size()) })
	_, err := query(ctx, m.Client, []clientv3.Cmp{clientv3.Compare(clientv3.Version(largest.Key), "<", 0)}, []clientv3.Op{largest.op()})
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", explain([]*change{largest}, err))
	}
	m.committer = committer{client: m.Client, warnings: m.Warnings}
	for _, c := range m.changes {
		m.committer.offerWitness(*c)
	}
	done, err := m.inBatches(ctx, "writing", writes, m.write)
	if err != nil {
		return fmt.Errorf("the cluster has confirmed %d of %d changes; remove the cause, and run the command again to apply the rest: %w", done, len(writes), err)
	}
	return nil
}

// write commits a batch as one transaction. If another client has changed one of the keys, write compares the batch
// again and rebuilds the transaction. It does not do so after an attempt without a response, which may have been part of
// a larger batch: the other client's value may be newer than that attempt.
func (m *Import) write(ctx context.Context, batch []*change) error {
	for range conflictsMax {
		writes := writesIn(batch)
		result, err := m.committer.commit(ctx, writes)
		for _, c := range writes {
			c.unanswered = c.unanswered || result.unanswered
		}
		if !errors.Is(err, errConflict) || slices.ContainsFunc(writes, func(c *change) bool { return c.unanswered }) {
			return err
		}
		err = m.compare(ctx, batch)
		if err != nil {
			return err
		}
	}
	return errConflict
}

// writesIn returns the changes that need a write.
func writesIn(changes []*change) []*change {
	return slices.DeleteFunc(slices.Clone(changes), func(c *change) bool { return !c.isWrite() })
}

// inBatches passes the changes to f in batches, and returns how many f has accepted. It stops at the first batch that
// fails for another reason than a limit. Changes that fit into one transaction are one batch, even without a witness.
func (m *Import) inBatches(ctx context.Context, step string, changes []*change, f func(context.Context, []*change) error) (done int, err error) {
	batches := batcher{opsMax: batchOpsMax, bytesMax: requestBytesMax, react: explain}
	if len(changes) > batchOpsMax {
		batches.opsMax = witnessedOpsMax
	}
	batches.send = func(ctx context.Context, batch []*change) error {
		m.Progress(step, int64(batches.done), int64(len(changes)))
		return f(ctx, batch)
	}
	for _, c := range changes {
		err = batches.add(ctx, c)
		if err != nil {
			return batches.done, err
		}
	}
	err = batches.flush(ctx)
	return batches.done, err
}

// explain names the keys of a batch if they can be the cause of its error.
func explain(batch []*change, err error) error {
	first := keytext.Shorten([]byte(batch[0].Key), shownKeyBytesMax)
	switch {
	case isTooLarge(err):
		return fmt.Errorf(`the key "%s" and its value are too large; raise the cluster's --max-request-bytes: %w`, first, err)
	case errors.Is(err, rpctypes.ErrPermissionDenied), errors.Is(err, errConflict):
		return fmt.Errorf(`one of the keys from "%s" to "%s": %w`, first, keytext.Shorten([]byte(batch[len(batch)-1].Key), shownKeyBytesMax), err)
	case errors.Is(err, context.Canceled):
		return errors.New("interrupted")
	}
	return err
}

// Report counts the keys. It lists those that have a lease on out, and with all also those that change.
func (m *Import) Report(out io.Writer, all bool) (n Counts) {
	counters := n.byAction()
	for _, c := range m.changes {
		*counters[c.Action]++
		if c.Action == skip {
			fmt.Fprintf(out, "%s %q: the key has a lease\n", c.Action, c.Key)
		} else if all && c.isWrite() {
			fmt.Fprintf(out, "%s %q\n", c.Action, c.Key)
		}
	}
	return n
}
