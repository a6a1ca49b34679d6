package bbolt

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/quartet-kv/quartet/stored/engine"
)

// Driver describes the engine to the store. Its only option, fill_percent, says how full bbolt makes the
// pages that it splits, from 10 to 100. The default is 50.
func Driver() engine.Driver {
	return engine.Driver{
		Open: open,
		CheckOptions: func(options map[string]string) error {
			_, err := fillPercent(options)
			return err
		},
	}
}

func fillPercent(options map[string]string) (float64, error) {
	share := bolt.DefaultFillPercent
	for name, value := range options {
		n, err := strconv.Atoi(value)
		if name != "fill_percent" || err != nil || n < 10 || n > 100 {
			return 0, fmt.Errorf("option %s=%s is not supported: use fill_percent, from 10 to 100", name, value)
		}
		share = float64(n) / 100
	}
	return share, nil
}

// open reads the whole index once. bbolt has no checksums of its pages. The store turns its panics and
// faults into a rebuild, but a corrupt page can also exhaust the stack or the memory, which ends the process.
// The entry OPENING then remains, and the next start rebuilds the index instead of crashing again.
func open(c engine.Config) (engine.Engine, error) {
	fill, err := fillPercent(c.Options)
	if err != nil {
		return nil, err
	}
	opening := filepath.Join(c.Dir, "OPENING")
	if err := os.Mkdir(opening, 0o700); errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf("the previous start did not finish reading the index: %w", engine.ErrCorrupt)
	} else if err != nil {
		return nil, err
	}
	defer os.Remove(opening) // after an error or a panic, which the store handles
	// NoFreelistSync stays off, because bbolt would then read all pages on a goroutine of its own, and panic there.
	db, err := bolt.Open(filepath.Join(c.Dir, "index.db"), 0o600, &bolt.Options{Timeout: time.Second, FreelistType: bolt.FreelistMapType})
	if err != nil {
		return nil, err
	}
	opened := false
	defer func() {
		if !opened {
			db.Close()
		}
	}()
	x := &index{db: db, fillPercent: fill, pageBytes: db.Info().PageSize}
	if err := errors.Join(db.Update(x.load), os.Remove(opening), syncDir(c.Dir)); err != nil {
		return nil, err
	}
	opened = true
	return x, nil
}

// load creates the buckets of a new index, reads the mark, and visits every row.
func (x *index) load(tx *bolt.Tx) error {
	meta, err := tx.CreateBucketIfNotExists(metaBucket)
	if err != nil {
		return err
	}
	if mark := meta.Get(markKey); len(mark) == 8 { // without a mark, the store rebuilds an index that is not new
		x.mark.Store(binary.BigEndian.Uint64(mark))
	}
	rows, err := tx.CreateBucketIfNotExists(rowsBucket)
	if err != nil {
		return err
	}
	var previous []byte
	return rows.ForEach(func(k, v []byte) error {
		if len(v) == 0 || len(v) > engine.ValueBytesMax || len(k) > bolt.MaxKeySize || bytes.Compare(previous, k) >= 0 {
			return fmt.Errorf("the row after %.80q is malformed or out of order: %w", previous, engine.ErrCorrupt)
		}
		previous = k
		return nil
	})
}

// syncDir makes the name of a new database file durable, which bbolt does not do.
func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
