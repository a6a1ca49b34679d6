package etcdfile

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"

	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/extsort"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// Write saves a state and its checksum at path, and syncs the file.
func Write(path string, s Source) error {
	store, ok := s.Rows.(*rowstore.Store)
	if !ok {
		return writeFormat1(path, s)
	}
	rows, err := store.Select(s.At, s.Floor, s.Meta, func() error { return nil })
	if err != nil {
		return err
	}
	w, err := Plan(s, rows)
	if err != nil {
		return err
	}
	return w.save(path)
}

func (w *Snapshot) save(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	out, sum := bufio.NewWriterSize(f, leafBytes), sha256.New()
	if err = w.Write(io.MultiWriter(out, sum)); err == nil {
		out.Write(sum.Sum(nil)) // Flush returns the error
		err = errors.Join(out.Flush(), f.Sync())
	}
	return errors.Join(err, f.Close())
}

// writeFormat1 is Write for rows that can be read only in key order. It sorts them in a temporary file.
func writeFormat1(path string, s Source) (err error) {
	w, sorter := newSnapshot(s.Meta), extsort.New(filepath.Dir(path), extsort.RunBytes)
	defer func() { err = errors.Join(err, sorter.Close()) }()
	var previous engine.Row
	var keys int64
	err = s.walk(engine.IterOptions{Lower: []byte{row.PrefixKey}, Upper: []byte{row.PrefixKey + 1}, At: s.At, AllVersions: true}, func(r engine.Row) error {
		newest := !bytes.Equal(previous.Key, r.Key)
		if !newest && previous.Stamp <= s.Floor {
			return nil
		}
		if previous = r; newest && len(r.Value) > 0 {
			keys++
		}
		return w.sortVersion(sorter, r)
	})
	if err != nil {
		return err
	}
	if keys != s.Meta.Keys {
		return fmt.Errorf("%w: the store holds %d keys instead of %d", engine.ErrCorrupt, keys, s.Meta.Keys)
	}
	sorted, err := sorter.Merge()
	if err != nil {
		return err
	}
	w.steps = append(w.steps, func() error {
		return s.walk(engine.IterOptions{Lower: row.HistoryKey(max(s.Meta.Compact, 0)), Upper: []byte{row.PrefixHistory + 1}, At: s.At}, func(r engine.Row) error {
			if err := w.takeSorted(sorted, row.Number(r.Key)); err != nil {
				return err
			}
			return w.history(r)
		})
	}, func() error { return w.takeSorted(sorted, math.MaxUint64) })
	if err := w.planLeasesAndAuth(s); err != nil {
		return err
	}
	return w.save(path)
}

// WriteCurrent is Write for a state without history. rows must call add with one version of each row, in
// any order. The database is compacted at the given revision, which must be above that of every key.
func WriteCurrent(path string, revision int64, rows func(add func(engine.Row) error) error) (err error) {
	w, sorter := newSnapshot(row.Meta{Revision: revision, Compact: revision}), extsort.New(filepath.Dir(path), extsort.RunBytes)
	defer func() { err = errors.Join(err, sorter.Close()) }()
	err = rows(func(r engine.Row) error {
		switch r.Key[0] {
		case row.PrefixKey:
			return w.sortVersion(sorter, r)
		case row.PrefixLease:
			value, err := encodeLeaseRow(r)
			w.hold(bucketLease, r.Key[1:], value)
			return err
		case row.PrefixAuth:
			return w.holdAuth(r)
		}
		return nil
	})
	if err != nil {
		return err
	}
	sorted, err := sorter.Merge()
	if err != nil {
		return err
	}
	w.steps = append(w.steps, func() error { return w.takeSorted(sorted, math.MaxUint64) })
	w.hold(bucketKey, revisionKey(revision, 0, true), kv.EncodeDelete([]byte(placeholder), 0))
	return w.save(path)
}

// sortVersion reserves room for a key row, and gives it to the sorter unless it is a tombstone.
func (w *Snapshot) sortVersion(sorter *extsort.Sorter, r engine.Row) error {
	if w.reserveVersions(1, int64(max(len(r.Key), len(r.Value)))); len(r.Value) == 0 {
		return nil
	}
	item, err := parseRow(r.Key, r.Value)
	if err != nil {
		return err
	}
	return sorter.Add(extsort.Item{Order: uint64(item.ModRevision), Value: r.Value})
}

// takeSorted takes the puts up to and including a revision.
func (w *Snapshot) takeSorted(sorted *extsort.Merged, revision uint64) error {
	for {
		v, ok, err := sorted.Take(revision)
		if err != nil || !ok {
			return err
		}
		if err := w.version(v.Value); err != nil {
			return err
		}
	}
}
