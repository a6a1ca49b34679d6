package etcdfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"runtime/debug"

	"github.com/cespare/xxhash/v2"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/lib/progress"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// searchedChangesMax is the number of changes in a revision above which a map finds repeated keys.
const searchedChangesMax = 8

var errFinished = errors.New("the import is already finished")

// Restorer fills an empty store with a snapshot and with the revisions after it. The result is the
// state before the first entry of a new log. A Restorer is not safe for concurrent use.
//
// The stamp of a revision is its number. The history row of the latest revision is written only when
// the next revision begins or at Finish, because the last row must hold the final hash and sizes.
// All other history rows hold neither, so they do not depend on the snapshot.
type Restorer struct {
	rows   *rowstore.Importer
	report progress.Func
	err    error // makes the Restorer unusable

	snapshotSum []byte

	revision int64
	compact  int64        // of the snapshot
	history  []row.Change // of revision
	pending  changes
	written  int64          // bytes of all versions
	source   *xxhash.Digest // covers the snapshot and all later changes

	live   liveKeys
	leases leases
	auth   *auth.State // nil if authentication was never configured
}

// change is the last version of one key in a revision.
type change struct {
	key   []byte // the row's key
	value []byte // empty for a delete
	lease int64
}

// changes collects a revision. etcd may have several versions of a key in one revision, and a store
// keeps only the last version.
type changes struct {
	list    []change
	indexes map[string]int // of list, if it is long
	values  []byte         // memory for the values
}

func (c *changes) add(item *keyspace.Item, deleted bool) {
	next := change{key: row.Key(item.Key)}
	if !deleted {
		start := len(c.values)
		c.values = kv.Append(c.values, item)
		next.value, next.lease = c.values[start:], item.Lease
	}
	if i, ok := c.find(next.key); ok {
		c.list[i] = next
		return
	}
	if c.indexes != nil {
		c.indexes[string(next.key)] = len(c.list)
	}
	c.list = append(c.list, next)
}

func (c *changes) find(key []byte) (int, bool) {
	if len(c.list) <= searchedChangesMax {
		for i := range c.list {
			if string(c.list[i].key) == string(key) {
				return i, true
			}
		}
		return 0, false
	}
	if c.indexes == nil {
		c.indexes = make(map[string]int)
		for i := range c.list {
			c.indexes[string(c.list[i].key)] = i
		}
	}
	i, ok := c.indexes[string(key)]
	return i, ok
}

// Restore writes the keys of the snapshot to an empty store. info is the result of Summary. Restore checks the
// file while it reads, and returns ErrNotASnapshot if Info would. The Restorer does not use the file afterwards.
func (f *File) Restore(info Info, rows *rowstore.Importer) (r *Restorer, err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer f.recoverCorruption(&err)
	r = &Restorer{rows: rows, report: f.report, revision: mvcc.FirstRevision, compact: info.Compact, snapshotSum: info.Sum, source: xxhash.New()}
	r.source.Write(info.Sum)
	r.leases.granted = make(map[int64]row.Lease)
	step := f.report.Begin("restoring", info.Bytes)
	err = f.Versions(func(v Version) error {
		step.Add(elementBytes + revisionBytes + len(v.Item.Key) + len(v.Item.Value))
		if err := r.skipTo(v.Revision); err != nil || v.Placeholder {
			return err
		}
		r.pending.add(&v.Item, v.Deleted)
		return nil
	})
	if err == nil {
		err = r.skipTo(info.Revision)
	}
	if err == nil {
		err = r.writeChanges()
	}
	if err == nil {
		err = f.Leases(func(l Lease) error {
			// No entry of the new log granted the lease, so it has no grant index.
			r.leases.granted[l.ID] = row.Lease{TTL: l.TTL, Remaining: l.Remaining}
			return nil
		})
	}
	if err == nil {
		r.auth, err = f.AuthState()
	}
	return r, err
}

// skipTo completes the current revision of the snapshot, unless it is the given revision.
func (r *Restorer) skipTo(revision int64) error {
	if revision == r.revision {
		return nil
	}
	if err := r.writeChanges(); err != nil {
		return err
	}
	// The compact revision needs a history row. Before 3.4.34, etcd dropped the deletes at that
	// revision, so the snapshot may have no record of it.
	if r.revision < r.compact && r.compact < revision {
		if err := r.begin(r.compact); err != nil {
			return err
		}
	}
	return r.begin(revision)
}

// begin writes the history of the current revision and moves to a later revision.
func (r *Restorer) begin(revision int64) error {
	err := r.writeHistory(row.History{})
	r.revision, r.history = revision, r.history[:0]
	return err
}

func (r *Restorer) writeHistory(h row.History) error {
	if r.revision < r.compact || r.revision == mvcc.FirstRevision && len(r.history) == 0 {
		return nil
	}
	h.Stamp, h.Changes = uint64(r.revision), r.history
	for key, value := range h.Rows(r.revision) {
		if err := r.write(key, value); err != nil {
			return err
		}
	}
	return nil
}

// writeChanges writes the pending changes at the current revision.
func (r *Restorer) writeChanges() error {
	for i := range r.pending.list {
		c := &r.pending.list[i]
		if err := r.track(c); err != nil {
			return err
		}
		if err := r.write(c.key, c.value); err != nil {
			return err
		}
		r.written += int64(len(c.value))
		r.history = append(r.history, row.Change{Key: c.key[1:], Delete: len(c.value) == 0})
	}
	r.pending = changes{list: r.pending.list[:0], values: r.pending.values[:0]}
	return nil
}

// write adds a row at the current revision.
func (r *Restorer) write(key, value []byte) error {
	return r.rows.Import(engine.Row{Key: key, Value: value, Stamp: engine.Stamp(r.revision)})
}

// Revision returns the latest revision.
func (r *Restorer) Revision() int64 { return r.revision }

// Apply adds all events of the next revision, and does not keep them. If a key has several events, the store keeps the
// last one. Invalid events change nothing. A failed write makes the Restorer unusable.
func (r *Restorer) Apply(revision int64, events []*mvccpb.Event) error {
	if r.err != nil {
		return r.err
	}
	if err := r.check(revision, events); err != nil {
		return fmt.Errorf("cannot apply revision %d: %w", revision, err)
	}
	for _, e := range events {
		item := keyspace.Item{Key: e.Kv.Key, Value: e.Kv.Value, Create: e.Kv.CreateRevision, Mod: revision, Version: e.Kv.Version, Lease: e.Kv.Lease}
		r.pending.add(&item, e.Type == mvccpb.DELETE)
	}
	for _, c := range r.pending.list {
		var sizes [16]byte
		binary.BigEndian.PutUint64(sizes[:], uint64(revision))
		binary.BigEndian.PutUint64(sizes[8:], uint64(len(c.key))<<32|uint64(len(c.value)))
		r.source.Write(sizes[:])
		r.source.Write(c.key)
		r.source.Write(c.value)
	}
	if r.err = r.begin(revision); r.err == nil {
		r.err = r.writeChanges()
	}
	return r.err
}

func (r *Restorer) check(revision int64, events []*mvccpb.Event) error {
	if revision != r.revision+1 {
		return fmt.Errorf("the next revision is %d", r.revision+1)
	}
	if len(events) == 0 {
		return errors.New("it has no events")
	}
	for _, e := range events {
		switch item := e.GetKv(); {
		case len(item.GetKey()) == 0:
			return errors.New("an event has no key")
		case e.Type != mvccpb.PUT && e.Type != mvccpb.DELETE:
			return fmt.Errorf("the event of key %.80q has the unknown type %d", item.Key, e.Type)
		case item.ModRevision != revision:
			return fmt.Errorf("the event of key %.80q has mod revision %d", item.Key, item.ModRevision)
		case e.Type == mvccpb.PUT && (item.Version < 1 || item.CreateRevision < 1 || item.CreateRevision > revision):
			return fmt.Errorf("the put of key %.80q has version %d and create revision %d", item.Key, item.Version, item.CreateRevision)
		}
	}
	return nil
}
