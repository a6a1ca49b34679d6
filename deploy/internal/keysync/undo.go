package keysync

import (
	"bufio"
	"cmp"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// failedKeysMax is the number of failed keys at which an undo stops.
	failedKeysMax = 10000
	// replacedKeysMax is the length of Undo.Replaced.
	replacedKeysMax = 16
)

// State calls f with every key of the earlier state, in key order, and returns the first error of f.
type State func(f func(*mvccpb.KeyValue) error) error

// Counts holds the number of keys for each action.
type Counts struct{ Create, Update, Delete, Equal, Skip int64 }

func (n *Counts) byAction() map[action]*int64 {
	return map[action]*int64{create: &n.Create, update: &n.Update, remove: &n.Delete, equal: &n.Equal, skip: &n.Skip}
}

// Undo is one run: BeginUndo, Plan, optionally Apply, and Close.
//
// An undo saves the difference in a file, so that a compaction cannot interrupt the writes. It applies the file in
// guarded transactions, and then compares again. A watch reports the concurrent writes that leave no difference.
type Undo struct {
	// Before is the cluster's revision at BeginUndo. Every later write of another client is a conflict.
	Before int64
	// Cluster is the cluster's ID.
	Cluster uint64
	// Skipped counts the keys whose lease no longer exists.
	Skipped int64
	// Replaced holds the newest versions that the plan overwrites or deletes, with only their keys and revisions.
	Replaced []*mvccpb.KeyValue

	client    *clientv3.Client
	prefix    string
	out       io.Writer
	keys      int64 // in the prefix at Before
	changes   *os.File
	committer committer
	stopWatch context.CancelFunc
	watchDone chan struct{}

	mu          sync.Mutex      // held during a transaction, so that the watch can classify its events
	own         map[int64]bool  // the revisions of this undo
	lostDeletes map[string]bool // the first keys of applied transactions whose revisions are unknown
	written     int64           // the newest revision in own
	watched     int64           // the newest revision that the watch has delivered
	failed      map[string]string
}

// BeginUndo checks that the prefix is readable, and starts to watch it. The undo lists keys on out, but never values.
func BeginUndo(ctx context.Context, client *clientv3.Client, prefix string, out io.Writer) (*Undo, error) {
	first, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := client.Get(first, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		return nil, fmt.Errorf("read the prefix %q: %w", prefix, err)
	}
	u := &Undo{
		Before: resp.Header.Revision, Cluster: resp.Header.ClusterId,
		client: client, prefix: prefix, out: out, keys: resp.Count,
		committer: committer{client: client, warnings: out},
		watchDone: make(chan struct{}), own: map[int64]bool{}, lostDeletes: map[string]bool{}, failed: map[string]string{},
	}
	ctx, u.stopWatch = context.WithCancel(ctx)
	go u.watch(ctx)
	return u, nil
}

// Close stops the watch and discards the plan.
func (u *Undo) Close() {
	u.stopWatch()
	<-u.watchDone
	if u.changes != nil {
		_ = u.changes.Close()
	}
}

// Plan lists the difference, and saves it in an unlinked file in tempDir. It does not change the cluster.
func (u *Undo) Plan(ctx context.Context, state State, tempDir string) (n Counts, err error) {
	if u.changes, err = os.CreateTemp(tempDir, "changes-"); err != nil {
		return n, err
	}
	if err := os.Remove(u.changes.Name()); err != nil {
		return n, err
	}
	file := bufio.NewWriter(u.changes)
	encoder := gob.NewEncoder(file)
	counters := n.byAction()
	var survivors int64
	err = u.compare(ctx, state, u.Before, func(c change) error {
		if c.ModRevision != 0 && c.createRevision <= u.Before {
			survivors++
		}
		if c.ModRevision > u.Before {
			return u.fail(c.Key, concurrentWrite)
		}
		*counters[c.Action]++
		if c.Action == equal {
			u.committer.offerWitness(c)
			return nil
		}
		if err := u.list(c); err != nil || c.Action == skip {
			return err
		}
		if c.ModRevision != 0 {
			u.Replaced = append(u.Replaced, &mvccpb.KeyValue{Key: []byte(c.Key), ModRevision: c.ModRevision})
			slices.SortFunc(u.Replaced, func(a, b *mvccpb.KeyValue) int { return cmp.Compare(b.ModRevision, a.ModRevision) })
			u.Replaced = u.Replaced[:min(len(u.Replaced), replacedKeysMax)]
		}
		return encoder.Encode(c)
	})
	if err == nil && survivors != u.keys { // after a compaction, these deletes look like the ones to undo
		err = fmt.Errorf("conflict: %d keys were deleted concurrently", u.keys-survivors)
	}
	if err != nil {
		return n, err
	}
	return n, file.Flush()
}

func (u *Undo) list(c change) error {
	reason := ""
	if c.Action == skip {
		u.Skipped++
		reason = fmt.Sprintf(": lease %x no longer exists", c.Lease)
	}
	_, err := fmt.Fprintf(u.out, "%s %q%s\n", c.Action, c.Key, reason)
	return err
}

// Apply writes the planned changes, and then compares the prefix with the state again. If another client has changed
// a key, Apply still writes the other keys, and returns an error.
func (u *Undo) Apply(ctx context.Context, state State) error {
	err := u.writeAll(ctx)
	if err == nil {
		err = u.compare(ctx, state, 0, func(c change) error {
			u.mu.Lock()
			foreign := c.ModRevision > u.Before && !u.own[c.ModRevision]
			u.mu.Unlock()
			if foreign || c.isWrite() {
				return u.fail(c.Key, concurrentWrite)
			}
			return nil
		})
	}
	if err == nil && !u.awaitWatch(ctx) {
		fmt.Fprintln(u.out, "warning: the watch was interrupted; a key that another client created and deleted again is not reported")
	}
	return errors.Join(err, u.ListFailures())
}
