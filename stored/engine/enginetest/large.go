package enginetest

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/quartet-kv/quartet/stored/engine"
)

// many is a number of rows above the size of every plausible batch of a Scan or a Purge, such as 10,000 or 65,536.
const many = 70_000

// manyKeys scans and purges many keys. Each key has three versions, so that most batches end within a key.
func manyKeys(s *subject) {
	const keys = many/3 + 1000
	key := func(i int) string { return fmt.Sprintf("%05d", i) }
	rows := make([]engine.Row, 0, 3*keys)
	var purged []engine.Version
	for i := range keys {
		rows = append(rows, row(key(i), 3), row(key(i), 2), row(key(i), 1))
		if i%(keys/writeRowsMax) == 0 {
			purged = append(purged, version(key(i), 2))
		}
	}
	s.write(rows...)
	s.check([]byte(key(1)), []byte(key(keys-1)), 3)
	s.restart()
	s.check(nil, nil, 2)
	s.check(nil, nil, 0)
	s.purge(purged[:writeRowsMax]...)
	s.checkAll()
}

// manyVersions scans and purges a key with many versions, which restarts have spread over several files.
func manyVersions(s *subject) {
	const files, kept = 3, 1000
	s.write(row("key\x00", 1))
	for rows := range slices.Chunk(history("key", many), many/files+1) {
		s.restart()
		s.write(rows...)
	}
	s.checkKey("key", many-1)
	s.check(nil, nil, 1)
	s.sync()
	s.purge(version("key", kept))
	s.checkAll()
	s.purge(version("key", many-kept))
	s.always(func() {
		s.checkAll()
		s.checkKey("key", many-kept)
	})
}

// history returns the rows of a key with the stamps from 1 to newest.
func history(key string, newest engine.Stamp) []engine.Row {
	rows := make([]engine.Row, newest)
	for i := range rows {
		rows[i] = row(key, engine.Stamp(i+1))
	}
	return rows
}

// purgeOrder checks that a key never has old rows without its newest row, during a Purge and after a Close without
// a Sync. A scan sees a wrong order only while the Purge runs, so the test purges several long histories.
func purgeOrder(s *subject) {
	versions := []engine.Version{version("a", 100), version("b", 3000), version("c", 3000), version("d", 12_000), version("e", many)}
	for _, v := range versions {
		for rows := range slices.Chunk(history(string(v.Key), v.Stamp), writeRowsMax) {
			s.must("Write", s.e.Write(rows))
		}
	}
	s.sync()
	for _, v := range versions {
		s.must("a Scan during Purge", s.purgeWhileScanning(v))
	}
	s.close()
	s.open()
	for _, v := range versions {
		s.must("a Scan after Purge and Close", checkNewest(s.e, v))
	}
}

// purgeWhileScanning repeats checkNewest while a Purge runs.
func (s *subject) purgeWhileScanning(v engine.Version) error {
	purged := make(chan error, 1)
	var scanErr error
	go func() { purged <- s.e.Purge([]engine.Version{v}) }()
	for len(purged) == 0 {
		err := checkNewest(s.e, v)
		if scanErr == nil {
			scanErr = err
		}
	}
	return errors.Join(scanErr, <-purged)
}

// checkNewest expects that the first row of a key is the given version, or that the key has no rows.
func checkNewest(e engine.Engine, v engine.Version) error {
	first := v.Stamp
	err := e.Scan(v.Key, []byte(string(v.Key)+"\x00"), engine.MaxStamp, func(r engine.Row) bool {
		first = r.Stamp
		return false
	})
	if err == nil && first != v.Stamp {
		return fmt.Errorf("%s@%d remains, but the newer row at %d is gone", v.Key, first, v.Stamp)
	}
	return err
}

// largestRows writes more rows of the largest size than the buffers of the small profile hold. It then purges most of
// them, and expects that Reclaim frees their space.
func largestRows(s *subject) {
	const n = 2*writeRowsMax + 100
	noise := rand.NewChaCha8([32]byte{})
	rows := make([]engine.Row, n)
	var purged []engine.Version
	for i := range rows {
		b := make([]byte, engine.KeyBytesMax+engine.ValueBytesMax)
		if i > 0 { // the first key has only zero bytes
			_, _ = noise.Read(b) // it never fails
		}
		rows[i] = engine.Row{Key: b[:engine.KeyBytesMax], Value: b[engine.KeyBytesMax:], Stamp: 1}
		if i%10 != 0 {
			purged = append(purged, engine.Version{Key: rows[i].Key, Stamp: 1})
		}
	}
	s.write(rows...)
	s.restart()
	full := s.e.Size()
	if full < n*engine.KeyBytesMax/2 {
		s.Errorf("Size returned %d for %d random bytes", full, n*engine.KeyBytesMax)
	}
	s.checkAll()
	for some := range slices.Chunk(purged, writeRowsMax) {
		s.purge(some...)
	}
	s.always(func() {
		s.checkAll()
		s.checkKey(string(rows[0].Key), 1) // the upper bound is longer than any key
	})
	_, reclaims := s.e.(engine.Reclaimer)
	left := s.e.Size()
	if reclaims && left > full/2 {
		s.Errorf("Size returned %d for all rows, and %d for a tenth of them after Reclaim and a restart", full, left)
	}
}
