package undo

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

	"github.com/quartet-kv/quartet/services/keyfile"
	"github.com/quartet-kv/quartet/services/keytext"
)

const (
	// requestBytesMax is the default limit of a request. Changes that fit into it must share one transaction.
	requestBytesMax = 1536 << 10
	// leaseConflictsMax is how often a transaction is rebuilt because one of its keys has acquired a lease.
	leaseConflictsMax = 10
	shownKeyBytesMax  = 100
)

// Import is one run: Plan, and optionally Apply. Unlike an undo, an import overwrites concurrent writes like a put, so
// repeating a transaction whose response was lost is harmless. It never changes a key that has a lease.
type Import struct {
	Client *clientv3.Client
	// Progress is called before each batch of reads or writes.
	Progress func(step string, done, total int64)

	changes []*change
}

// Plan compares the entries with the cluster. Unless prune is empty, it plans to delete the other keys of that prefix.
// It reads only these keys, so the user needs no permission for any other key.
func (m *Import) Plan(ctx context.Context, entries []keyfile.Entry, prune string) error {
	for _, e := range entries {
		m.changes = append(m.changes, &change{Key: e.Key, Value: []byte(e.Value)})
	}
	_, err := m.inBatches(ctx, "comparing", m.changes, m.compare)
	if err != nil || prune == "" {
		return err
	}
	live := cursor{client: m.Client, from: prune, end: clientv3.GetPrefixRangeEnd(prune), limit: 1}
	return live.each(ctx, func(kv *mvccpb.KeyValue) error {
		_, listed := slices.BinarySearchFunc(entries, string(kv.Key), func(e keyfile.Entry, key string) int { return strings.Compare(e.Key, key) })
		if !listed {
			c := &change{Action: remove, Key: string(kv.Key)}
			if kv.Lease != 0 {
				c.Action = skip
			}
			m.changes = append(m.changes, c)
		}
		return nil
	})
}

// compare reads the keys of a batch, and sets the action of each change. A key that was skipped once stays skipped.
func (m *Import) compare(ctx context.Context, batch []*change) error {
	reads := make([]clientv3.Op, len(batch))
	for i, c := range batch {
		reads[i] = clientv3.OpGet(c.Key)
	}
	resp, err := m.commit(ctx, nil, reads)
	if err != nil {
		return err
	}
	for i, c := range batch {
		switch kvs := resp.Responses[i].GetResponseRange().GetKvs(); {
		case len(kvs) > 0 && kvs[0].Lease != 0:
			c.Action = skip
		case c.Action == remove, c.Action == skip: // a skipped key may be one to prune, which has no value to write
		case len(kvs) == 0:
			c.Action = create
		case c.matches(kvs[0]):
			c.Action = equal
		default:
			c.Action = update
		}
	}
	return nil
}

// Apply writes the plan, the deletions last. Its error says how many changes it has made.
func (m *Import) Apply(ctx context.Context) error {
	writes := slices.DeleteFunc(slices.Clone(m.changes), func(c *change) bool { return !c.isWrite() })
	if len(writes) == 0 {
		return nil
	}
	// A transaction whose comparison always fails shows whether the cluster accepts the largest change.
	largest := slices.MaxFunc(writes, func(a, b *change) int { return cmp.Compare(a.size(), b.size()) })
	_, err := m.commit(ctx, []clientv3.Cmp{clientv3.Compare(clientv3.Version(largest.Key), "<", 0)}, []clientv3.Op{largest.op()})
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", explain([]*change{largest}, err))
	}
	done, err := m.inBatches(ctx, "writing", writes, m.write)
	if err != nil {
		return fmt.Errorf("the cluster has confirmed %d of %d changes; remove the cause, and run the command again to apply the rest: %w", done, len(writes), err)
	}
	return nil
}

// write commits a batch as one transaction, without the keys that have acquired a lease since the plan.
func (m *Import) write(ctx context.Context, batch []*change) error {
	for range leaseConflictsMax {
		var guards []clientv3.Cmp
		var ops []clientv3.Op
		for _, c := range batch {
			if c.isWrite() {
				guards = append(guards, clientv3.Compare(clientv3.LeaseValue(c.Key), "=", clientv3.NoLease))
				ops = append(ops, c.op())
			}
		}
		resp, err := m.commit(ctx, guards, ops)
		if err != nil || resp.Succeeded {
			return err
		}
		err = m.compare(ctx, batch)
		if err != nil {
			return err
		}
	}
	return errors.New("another client keeps attaching leases to the keys")
}

func (m *Import) commit(ctx context.Context, guards []clientv3.Cmp, ops []clientv3.Op) (*clientv3.TxnResponse, error) {
	return retry(ctx, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		return m.Client.Txn(ctx).If(guards...).Then(ops...).Commit()
	})
}

// inBatches passes the changes to f in batches that fit into a transaction, and returns how many f has accepted.
// It halves a batch that exceeds a limit of the cluster.
func (m *Import) inBatches(ctx context.Context, step string, changes []*change, f func(context.Context, []*change) error) (done int, err error) {
	for opsMax := batchOpsMax; done < len(changes); {
		m.Progress(step, int64(done), int64(len(changes)))
		batch, bytes := changes[done:min(done+opsMax, len(changes))], 0
		for i, c := range batch {
			if bytes += c.size(); bytes > requestBytesMax && i > 0 {
				batch = batch[:i]
				break
			}
		}
		err := f(ctx, batch)
		for len(batch) > 1 && (isTooLarge(err) || errors.Is(err, rpctypes.ErrTooManyOps)) {
			batch = batch[:len(batch)/2]
			if !isTooLarge(err) {
				opsMax = len(batch)
			}
			err = f(ctx, batch)
		}
		if err != nil {
			return done, explain(batch, err)
		}
		done += len(batch)
	}
	return done, nil
}

// explain names the keys of a batch if they can be the cause of its error.
func explain(batch []*change, err error) error {
	first := keytext.Shorten([]byte(batch[0].Key), shownKeyBytesMax)
	switch {
	case isTooLarge(err):
		return fmt.Errorf(`the key "%s" and its value are too large; raise the cluster's --max-request-bytes: %w`, first, err)
	case errors.Is(err, rpctypes.ErrPermissionDenied):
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
