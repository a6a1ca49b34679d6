package etcdfile

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"slices"

	"go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// deleteOverheadBytes is the most that the value of a delete takes besides its key.
const deleteOverheadBytes = 6

// errUnnamed is returned for a version that no history row lists.
var errUnnamed = fmt.Errorf("%w: the history does not list all stored versions", engine.ErrCorrupt)

// Source is the state that is written.
type Source struct {
	Rows engine.Reader
	// At is the stamp of the state, Floor that of its compact revision.
	At, Floor engine.Stamp
	Meta      row.Meta
}

// each calls f with the existing rows of one kind in key order.
func (s *Source) each(prefix byte, f func(engine.Row) error) error {
	return s.walk(engine.IterOptions{Lower: []byte{prefix}, Upper: []byte{prefix + 1}, At: s.At}, func(r engine.Row) error {
		if len(r.Value) == 0 {
			return nil
		}
		return f(r)
	})
}

func (s *Source) walk(opts engine.IterOptions, f func(engine.Row) error) error {
	it := s.Rows.Iterate(opts)
	defer it.Close()
	for it.Next() {
		if err := f(it.Row()); err != nil {
			return err
		}
	}
	return it.Err()
}

// Snapshot is a database whose size is known, and which can be written once.
type Snapshot struct {
	meta  row.Meta
	pages pageWriter
	held  []record       // the records that wait in memory
	steps []func() error // write the other records

	older, sub int64             // the next sub-revisions before the compact revision and in the history
	changed    map[string][]byte // the versions that wait for their history row, by key
	values     []byte            // memory for changed
	revision   int64             // of changed
}

type record struct {
	bucket     string
	key, value []byte
}

// newSnapshot returns a snapshot without rows. Its meta bucket has only the fields of etcd 3.4, whose schema
// every later release upgrades. etcd 3.4.31 and later take a database with "term", "confState" or
// "storageVersion" for that of a newer release.
func newSnapshot(meta row.Meta) *Snapshot {
	w := &Snapshot{meta: meta, pages: pageWriter{trees: make(map[string]*tree)}, changed: make(map[string][]byte)}
	for _, name := range buckets {
		w.pages.reserve(name, 0, 0, 0)
	}
	w.reserveVersions(1, int64(len(placeholder)))
	w.hold(bucketMeta, []byte(metaConsistentIndex), binary.BigEndian.AppendUint64(nil, 1))
	if meta.Compact > 0 {
		w.hold(bucketMeta, []byte(metaScheduledCompact), revisionKey(meta.Compact, 0, false))
		w.hold(bucketMeta, []byte(metaFinishedCompact), revisionKey(meta.Compact, 0, false))
	}
	return w
}

// Plan returns the snapshot of a state whose rows have been selected. It needs no temporary file.
func Plan(s Source, rows *rowstore.Selection) (*Snapshot, error) {
	w := newSnapshot(s.Meta)
	w.reserveVersions(rows.Versions, rows.VersionBytes)
	w.steps = append(w.steps, func() error {
		return rows.Each(0, func(_ uint64, r engine.Row) error {
			switch {
			case r.Key[0] == row.PrefixHistory:
				return w.history(r)
			case r.Key[0] == row.PrefixKey && len(r.Value) > 0:
				return w.version(r.Value)
			}
			return nil
		})
	})
	return w, w.planLeasesAndAuth(s)
}

// planLeasesAndAuth keeps the users and roles in memory. There may be many leases, so it only reserves room for them, and
// a later step reads them again.
func (w *Snapshot) planLeasesAndAuth(s Source) error {
	if err := s.each(row.PrefixAuth, w.holdAuth); err != nil {
		return err
	}
	w.steps = append(w.steps, func() error {
		return s.eachLease(func(key, value []byte) error { return w.pages.put(bucketLease, key, value) })
	})
	return s.eachLease(func(key, value []byte) error {
		w.pages.reserve(bucketLease, 1, int64(len(key)), int64(len(value)))
		return nil
	})
}

// reserveVersions makes room for n versions. bytes covers the values of the puts and the keys of the deletes.
func (w *Snapshot) reserveVersions(n, bytes int64) {
	w.pages.reserve(bucketKey, n, revisionBytes+1, bytes+n*deleteOverheadBytes)
}

func (w *Snapshot) hold(bucket string, key, value []byte) {
	w.pages.reserve(bucket, 1, int64(len(key)), int64(len(value)))
	w.held = append(w.held, record{bucket, key, value})
}

// Bytes returns the size of the database.
func (w *Snapshot) Bytes() int64 { return w.pages.size() }

// Write writes the database, without the checksum.
func (w *Snapshot) Write(out io.Writer) error {
	if err := w.pages.begin(out); err != nil {
		return err
	}
	for _, step := range w.steps {
		if err := step(); err != nil {
			return err
		}
	}
	if len(w.changed) > 0 {
		return errUnnamed
	}
	slices.SortFunc(w.held, func(a, b record) int { return bytes.Compare(a.key, b.key) })
	for _, r := range w.held {
		if err := w.pages.put(r.bucket, r.key, r.value); err != nil {
			return err
		}
	}
	return w.pages.finish()
}

// version takes the puts in the order of their revisions. A put before the compact revision has no history
// row that gives its sub-revision, so those puts are numbered consecutively.
func (w *Snapshot) version(value []byte) error {
	item, err := kv.Parse(value)
	switch {
	case err != nil:
		return fmt.Errorf("%w: %w", engine.ErrCorrupt, err)
	case item.Mod < w.meta.Compact:
		w.older++
		return w.pages.put(bucketKey, revisionKey(item.Mod, w.older-1, false), value)
	case len(w.changed) == 0:
		w.revision, w.values = item.Mod, w.values[:0]
	case item.Mod != w.revision:
		return errUnnamed
	}
	w.values = append(w.values, value...)
	w.changed[string(item.Key)] = w.values[len(w.values)-len(value):]
	return nil
}

// history writes the changes of a history row, which must follow the puts of its revision.
func (w *Snapshot) history(r engine.Row) error {
	h, err := row.DecodeHistory(r.Value)
	if err != nil {
		return fmt.Errorf("%w: %w", engine.ErrCorrupt, err)
	}
	revision := int64(row.Number(r.Key))
	if !row.IsHistoryPart(r.Key) {
		w.sub = 0
	}
	if len(h.Changes) == 0 && revision == w.meta.Revision {
		h.Changes = []row.Change{{Key: []byte(placeholder), Delete: true}}
	}
	for _, c := range h.Changes {
		value, found := w.changed[string(c.Key)]
		if c.Delete {
			value = kv.EncodeDelete(c.Key, 0)
		} else if !found || revision != w.revision {
			return fmt.Errorf("%w: key %q at revision %d is missing", engine.ErrCorrupt, c.Key, revision)
		}
		if err := w.pages.put(bucketKey, revisionKey(revision, w.sub, c.Delete), value); err != nil {
			return err
		}
		delete(w.changed, string(c.Key))
		w.sub++
	}
	return nil
}

func (w *Snapshot) holdAuth(r engine.Row) error {
	switch name := r.Key[2:]; r.Key[1] {
	case row.AuthHead:
		head, err := auth.Decode(r.Value)
		if err != nil {
			return fmt.Errorf("%w: %w", engine.ErrCorrupt, err)
		}
		enabled := []byte{0}
		if head.Enabled {
			enabled[0] = 1
		}
		w.hold(bucketAuth, []byte(authEnabled), enabled)
		w.hold(bucketAuth, []byte(authRevision), binary.BigEndian.AppendUint64(nil, head.Revision))
	case row.AuthRole:
		w.holdNamed(bucketRoles, name, r.Value) // already in etcd's encoding
	case row.AuthUser:
		u, err := auth.DecodeUser(r.Value)
		if err != nil {
			return fmt.Errorf("%w: %w", engine.ErrCorrupt, err)
		}
		value, err := proto.Marshal(u.User)
		if err != nil {
			return err
		}
		w.holdNamed(bucketUsers, name, value)
	}
	return nil
}

// holdNamed adds a user or a role.
func (w *Snapshot) holdNamed(bucket string, name, value []byte) {
	if len(name) > bbolt.MaxKeySize {
		sum := sha256.Sum256(name)
		bucket, name = bucket+longNamesSuffix, sum[:]
	}
	w.hold(bucket, name, value)
}

func encodeLeaseRow(r engine.Row) ([]byte, error) {
	l, err := row.DecodeLease(r.Value)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", engine.ErrCorrupt, err)
	}
	return Lease{ID: int64(row.Number(r.Key)), TTL: l.TTL, Remaining: l.Remaining}.encode(), nil
}
