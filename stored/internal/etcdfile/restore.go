package etcdfile

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/quartet-kv/quartet/services/auth"
	"github.com/quartet-kv/quartet/services/kv"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// Restore fills an engine that never held a row with a snapshot, as the state before
// the first entry of a new log. Every store that restores the same file alike has the
// same state.
//
// With a bump the revision goes on from that much later and everything before it is
// compacted: whoever watched the old cluster is told that it missed something, and never
// sees a revision twice. Without one, revisions and history are the file's.
//
// The stamp of a revision is its number.
func (f *File) Restore(e engine.Engine, epoch uint64, bump int64) error {
	info, err := f.Info()
	if err != nil {
		return err
	}
	r := &restorer{engine: e}
	step := f.report.Begin("restoring", int64(info.Versions))
	err = f.Versions(func(v Version) error {
		step.Add(1)
		r.compact = r.compact || v.Revision == info.Compact
		return r.add(v)
	})
	if err != nil {
		return err
	}
	if err := r.endRevision(); err != nil {
		return err
	}
	if info.Compact > 1 && !r.compact {
		// Before 3.4.34 etcd dropped deletes at the compact revision, and so all that it did.
		h := row.History{Stamp: uint64(info.Compact)}
		if err := r.row(row.HistoryKey(info.Compact), h.Encode(), engine.Stamp(info.Compact)); err != nil {
			return err
		}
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
		err = r.flush()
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
	if err := r.flush(); err != nil {
		return err
	}
	if err := e.Commit(engine.Position{Log: logid.ID{Epoch: logid.Epoch(epoch)}, Stamp: at}, nil); err != nil {
		return err
	}
	_, err = e.Sync()
	return err
}

type restorer struct {
	engine  engine.Engine
	rows    []engine.Row
	bytes   int
	written int64
	compact bool // the compact revision has a row

	revision int64 // that history gathers changes of
	history  row.History
	parts    int
	keys     int // bytes
}

// row adds a row, and commits what has gathered when it is enough.
func (r *restorer) row(key, value []byte, at engine.Stamp) error {
	r.rows = append(r.rows, engine.Row{Key: key, Value: value, Stamp: at})
	r.bytes += len(key) + len(value)
	if r.bytes < batchBytesMax {
		return nil
	}
	return r.flush()
}

func (r *restorer) flush() error {
	err := r.engine.Commit(engine.Position{}, r.rows)
	r.rows, r.bytes = nil, 0
	return err
}

func (r *restorer) add(v Version) error {
	if v.Revision != r.revision {
		if err := r.endRevision(); err != nil {
			return err
		}
		r.revision, r.parts = v.Revision, 0
	}
	if v.Placeholder {
		return nil
	}
	var value []byte
	if !v.Deleted {
		value = bytes.Clone(v.Encoded)
		r.written += int64(len(value))
	}
	if err := r.row(row.Key(v.Item.Key), value, engine.Stamp(v.Revision)); err != nil {
		return err
	}
	r.history.Changes = append(r.history.Changes, row.Change{Key: bytes.Clone(v.Item.Key), Delete: v.Deleted})
	if r.keys += len(v.Item.Key); len(r.history.Changes) < row.HistoryChangesMax && r.keys < row.HistoryBytesMax {
		return nil
	}
	return r.endHistory()
}

// endRevision writes the history of the revision that was gathered.
func (r *restorer) endRevision() error {
	if r.revision == 0 || r.parts > 0 && len(r.history.Changes) == 0 {
		return nil
	}
	return r.endHistory()
}

func (r *restorer) endHistory() error {
	key := row.HistoryKey(r.revision)
	if r.parts > 0 {
		key = row.HistoryPartKey(r.revision, r.parts)
	}
	r.parts++
	r.history.Stamp = uint64(r.revision)
	value := r.history.Encode()
	r.history.Changes, r.keys = r.history.Changes[:0], 0
	return r.row(key, value, engine.Stamp(r.revision))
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
	it := r.engine.Iterate(engine.IterOptions{Lower: []byte{row.PrefixKey}, Upper: []byte{row.PrefixKey + 1}, At: at})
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
