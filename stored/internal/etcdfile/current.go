package etcdfile

import (
	"errors"
	"path/filepath"

	"github.com/quartet-kv/quartet/services/kv"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/extsort"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// WriteCurrent is Write for a state without history. rows must call add with one version of each row, in
// any order. The database is compacted at the given revision, which must be above that of every key.
func WriteCurrent(path string, revision int64, rows func(add func(engine.Row) error) error) (err error) {
	w, err := newWriter(path, Source{Meta: row.Meta{Revision: revision, Compact: revision}, Proceed: func() error { return nil }})
	if err != nil {
		return err
	}
	keys := extsort.New(filepath.Dir(path), extsort.RunBytes)
	defer func() { err = errors.Join(err, keys.Close(), w.end(), w.db.Close()) }()
	if err := w.buckets(); err != nil {
		return err
	}
	if err := w.meta(); err != nil {
		return err
	}
	err = rows(func(r engine.Row) error {
		switch r.Key[0] {
		case row.PrefixKey:
			item, err := kv.Parse(r.Value)
			if err != nil {
				return err
			}
			return keys.Add(extsort.Item{Order: uint64(item.Mod), Value: r.Value})
		case row.PrefixLease:
			return w.leaseRow(r)
		case row.PrefixAuth:
			return w.authRow(r.Key[1], r.Key[2:], r.Value)
		}
		return nil
	})
	if err != nil {
		return err
	}
	versions, err := keys.Merge()
	if err != nil {
		return err
	}
	if err := w.older(versions, revision, new(int64)); err != nil {
		return err
	}
	return w.put(bucketKey, revisionKey(revision, 0, true), kv.EncodeDelete([]byte(placeholder), 0))
}
