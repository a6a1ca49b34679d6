// Package bbolt is a storage engine for Quartet on go.etcd.io/bbolt.
//
// The file index.db has two buckets. The bucket "rows" maps engine.AppendVersion(key, stamp) to the row's
// value, and the bucket "meta" holds the mark. An encoded key has at most 8 KiB, and bbolt allows 32 KiB.
//
// Every transaction is synced. With bbolt's NoSync, a power failure could also corrupt the rows that
// were synced earlier.
package bbolt

import (
	"bytes"
	"encoding/binary"
	"sync/atomic"

	bolt "go.etcd.io/bbolt"

	"github.com/quartet-kv/quartet/stored/engine"
)

// purgeRowsMax limits the memory of a transaction of Purge.
const purgeRowsMax = 8192

var (
	rowsBucket = []byte("rows")
	metaBucket = []byte("meta")
	markKey    = []byte("mark")
)

// index implements engine.Engine.
type index struct {
	db          *bolt.DB
	fillPercent float64
	pageBytes   int
	mark        atomic.Uint64
}

func (x *index) Write(rows []engine.Row) error {
	return x.db.Update(func(tx *bolt.Tx) error {
		b := tx.Bucket(rowsBucket)
		b.FillPercent = x.fillPercent
		for _, r := range rows {
			if err := b.Put(engine.AppendVersion(nil, r.Key, r.Stamp), r.Value); err != nil {
				return err
			}
		}
		return nil
	})
}

// Scan holds a read transaction, which blocks a writer that must map a larger file. That wait is short,
// because each neither waits nor writes.
func (x *index) Scan(lower, upper []byte, at engine.Stamp, each func(engine.Row) bool) error {
	return x.db.View(func(tx *bolt.Tx) error {
		c := tx.Bucket(rowsBucket).Cursor()
		for k, v := c.Seek(engine.AppendVersion(nil, lower, at)); k != nil; k, v = c.Next() {
			key, stamp, err := engine.ParseVersion(k)
			if err != nil || upper != nil && bytes.Compare(key, upper) >= 0 {
				return err
			}
			if stamp <= at && !each(engine.Row{Key: key, Value: v, Stamp: stamp}) {
				break
			}
		}
		return nil
	})
}

// Purge deletes the oldest rows of a key first, because a key can need several transactions.
func (x *index) Purge(versions []engine.Version) (err error) {
	for len(versions) > 0 && err == nil {
		err = x.db.Update(func(tx *bolt.Tx) error {
			b := tx.Bucket(rowsBucket)
			var keys [][]byte
			for len(versions) > 0 && len(keys) < purgeRowsMax {
				if keys = appendOldest(keys, b.Cursor(), versions[0]); len(keys) < purgeRowsMax {
					versions = versions[1:]
				}
			}
			for _, k := range keys {
				if err := b.Delete(k); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return err
}

// appendOldest appends bbolt's keys of the rows at or below a version, until keys has purgeRowsMax elements.
func appendOldest(keys [][]byte, c *bolt.Cursor, v engine.Version) [][]byte {
	newest, end := engine.AppendVersion(nil, v.Key, v.Stamp), append(engine.AppendVersion(nil, v.Key, 0), 0)
	k, _ := c.Seek(end)
	if k == nil {
		k, _ = c.Last()
	} else {
		k, _ = c.Prev()
	}
	for ; bytes.Compare(k, newest) >= 0 && len(keys) < purgeRowsMax; k, _ = c.Prev() {
		keys = append(keys, k)
	}
	return keys
}

func (x *index) Sync(mark uint64) error {
	err := x.db.Update(func(tx *bolt.Tx) error {
		return tx.Bucket(metaBucket).Put(markKey, binary.BigEndian.AppendUint64(nil, mark))
	})
	if err == nil {
		x.mark.Store(mark)
	}
	return err
}

func (x *index) Synced() uint64 { return x.mark.Load() }

// Size leaves out the free pages. bbolt reuses them, but never shrinks its file.
func (x *index) Size() (size int64) {
	_ = x.db.View(func(tx *bolt.Tx) error { // an unusable database has size 0
		stats := x.db.Stats()
		size = max(0, tx.Size()-int64((stats.FreePageN+stats.PendingPageN)*x.pageBytes))
		return nil
	})
	return size
}

func (x *index) Close() error { return x.db.Close() }
