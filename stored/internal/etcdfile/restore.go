package etcdfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"

	"github.com/quartet-kv/quartet/services/auth"
	"github.com/quartet-kv/quartet/services/kv"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// Restore fills an empty store with a snapshot, as the state before
// the first entry of a new log. Every store that restores the same file alike has the
// same state.
//
// With a bump the revision goes on from that much later and everything before it is
// compacted: whoever watched the old cluster is told that it missed something, and never
// sees a revision twice. Without one, revisions and history are the file's.
//
// The stamp of a revision is its number.
func (f *File) Restore(rows *rowstore.Store, epoch uint64, bump int64) error {
	info, err := f.Info()
	if err != nil {
		return err
	}
	r := &restorer{rows: rows, compact: info.Compact, changed: make(map[string]int)}
	step := f.report.Begin("restoring", int64(info.Versions))
	err = f.Versions(func(v Version) error {
		step.Add(1)
		return r.add(v)
	})
	if err != nil {
		return err
	}
	if err := r.begin(math.MaxInt64); err != nil {
		return err
	}
	m := row.Meta{Revision: info.Revision + bump, Compact: info.Compact, Hash: binary.BigEndian.Uint64(info.Sum), Written: r.written}
	at := engine.Stamp(m.Revision)
	if bump > 0 {
		m.Compact = m.Revision
		h := row.History{Stamp: uint64(at), Hash: m.Hash}
		if err := r.row(row.HistoryKey(m.Revision), h.Encode(), at); err != nil {
			return err
		}
	}
	err = f.Leases(func(l Lease) error {
		// No entry of the new log granted it, so nothing of that log can name it.
		record := row.Lease{TTL: l.TTL, Remaining: l.Remaining}
		return r.row(row.LeaseKey(l.ID), record.Encode(), at)
	})
	if err == nil {
		err = r.auth(f, at)
	}
	if err == nil {
		f.report.Report("counting the keys", 0, 0)
		err = r.present(&m, at)
	}
	if err != nil {
		return err
	}
	m.CompactStamp = uint64(at)
	if err := r.row(row.MetaKey(), m.Encode(), at); err != nil {
		return err
	}
	return rows.Checkpoint(engine.Position{Log: logid.ID{Epoch: logid.Epoch(epoch)}, Stamp: at})
}

type restorer struct {
	rows    *rowstore.Store
	compact int64
	written int64

	// The versions of one revision are collected, because etcd may have several for one key.
	revision int64
	versions []engine.Row
	changed  map[string]int // indexes of versions
}

func (r *restorer) row(key, value []byte, at engine.Stamp) error {
	return r.rows.Import(engine.Row{Key: key, Value: value, Stamp: at})
}

func (r *restorer) add(v Version) error {
	if err := r.begin(v.Revision); err != nil || v.Placeholder {
		return err
	}
	version := engine.Row{Key: row.Key(v.Item.Key), Stamp: engine.Stamp(v.Revision)}
	if !v.Deleted {
		version.Value = bytes.Clone(v.Encoded)
		r.written += int64(len(version.Value))
	}
	if i, ok := r.changed[string(version.Key)]; ok {
		r.versions[i] = version
		return nil
	}
	r.changed[string(version.Key)] = len(r.versions)
	r.versions = append(r.versions, version)
	return nil
}

// begin writes the collected revision if another one begins.
func (r *restorer) begin(revision int64) error {
	if revision == r.revision {
		return nil
	}
	if r.revision != 0 {
		if err := r.writeRevision(); err != nil {
			return err
		}
	}
	// Before 3.4.34 etcd dropped deletes at the compact revision, and so all that it did.
	if r.compact > 1 && r.revision < r.compact && r.compact < revision {
		r.revision = r.compact
		if err := r.writeRevision(); err != nil {
			return err
		}
	}
	r.revision = revision
	return nil
}

// writeRevision writes the collected versions and their history.
func (r *restorer) writeRevision() error {
	at := engine.Stamp(r.revision)
	changes := make([]row.Change, len(r.versions))
	for i, v := range r.versions {
		if err := r.rows.Import(v); err != nil {
			return err
		}
		changes[i] = row.Change{Key: v.Key[1:], Delete: len(v.Value) == 0}
		delete(r.changed, string(v.Key))
	}
	r.versions = r.versions[:0]
	h := row.History{Stamp: uint64(at), Changes: changes}
	for key, value := range h.Rows(r.revision) {
		if err := r.row(key, value, at); err != nil {
			return err
		}
	}
	return nil
}

// auth writes users, roles and permissions as the state machine does.
func (r *restorer) auth(f *File, at engine.Stamp) error {
	s, err := f.AuthState()
	if err != nil || s == nil {
		return err
	}
	if err := r.row(row.AuthKey(row.AuthHead, ""), s.EncodeHead(), at); err != nil {
		return err
	}
	for name, u := range s.Users {
		if err := r.row(row.AuthKey(row.AuthUser, name), u.Encode(), at); err != nil {
			return err
		}
	}
	for name, role := range s.Roles {
		if err := r.row(row.AuthKey(row.AuthRole, name), auth.EncodeRole(role), at); err != nil {
			return err
		}
	}
	return nil
}

// present counts the keys that are there in the end, and attaches them to leases.
func (r *restorer) present(m *row.Meta, at engine.Stamp) error {
	it := r.rows.Iterate(engine.IterOptions{Lower: []byte{row.PrefixKey}, Upper: []byte{row.PrefixKey + 1}, At: at})
	defer it.Close()
	for it.Next() {
		k := it.Row()
		if len(k.Value) == 0 {
			continue
		}
		item, err := kv.Parse(k.Value)
		if err != nil {
			return fmt.Errorf("%w: key row %q: %w", engine.ErrCorrupt, k.Key, err)
		}
		m.Keys++
		m.LiveBytes += int64(len(k.Value))
		if item.Lease != 0 {
			if err := r.row(row.AttachmentKey(item.Lease, item.Key), row.Present(), at); err != nil {
				return err
			}
		}
	}
	return it.Err()
}
