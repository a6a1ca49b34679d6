package enginetest

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/quartet-kv/quartet/stored/engine"
)

func empty(s *subject) {
	s.purge(version("absent", 1))
	s.always(func() {
		s.checkAll()
		s.checkKey("a", 1)
	})
}

// order uses keys that an encoding or a library could confuse with each other or with its own keys.
func order(s *subject) {
	keys := []string{
		"\x00", "\x00\x00", "\x00\x01", "\x00\xff", "!badger!x", "a", "a\x00", "a\x00\x01", "a\x00\xff", "a\x01", "a\xff",
		"a\xff\xff\xff\xff\xff\xff\xff\xfe", "mark", "r", "synced", "\xff", "\xff\xff",
	}
	for _, key := range slices.Backward(keys) {
		s.write(row(key, 1), row(key, 256), row(key, 2))
	}
	s.always(func() {
		s.checkAll()
		for _, key := range keys {
			s.checkKey(key, 2)
		}
	})
}

func bounds(s *subject) {
	s.write(row("a", 1), row("b", 1), row("b", 3), row("b\x00", 2), row("ba", 1), row("c", 1), row("c", 3))
	edges := []string{"", "0", "a", "b", "b\x00", "b\x00\x00", "bb", "c", "c\x00", "z"}
	for i, lower := range edges {
		for _, at := range []engine.Stamp{0, 1, 2, engine.MaxStamp} {
			s.check([]byte(lower), nil, at)
			for _, upper := range edges[i+1:] {
				s.check([]byte(lower), []byte(upper), at)
			}
		}
	}
}

func stamps(s *subject) {
	all := []engine.Stamp{1 << 32, 0, 255, engine.MaxStamp - 2, 256, 1 << 63, 1}
	for _, stamp := range all {
		s.write(row("a", stamp), row("b", stamp))
	}
	s.always(func() {
		for _, at := range all {
			s.check(nil, nil, at-1)
			s.check(nil, nil, at)
			s.checkKey("b", at+1)
		}
	})
}

func replace(s *subject) {
	s.write(row("a", 4), row("a", 5), row("b", 4))
	s.restart()
	for _, value := range []string{"longer than before", "x"} {
		s.write(engine.Row{Key: []byte("a"), Value: []byte(value), Stamp: 4})
		s.checkAll()
	}
	s.always(s.checkAll)
}

// memory checks that the engine neither keeps nor changes the memory of its arguments.
func memory(s *subject) {
	const text = "keyvalue and the bytes after them"
	b := []byte(text)
	s.write(engine.Row{Key: b[:3], Value: b[3:8], Stamp: 1}, row("key", 2))
	s.check(b[:2], b[:4], 1)
	s.purge(engine.Version{Key: b[:2], Stamp: 1})
	if string(b) != text {
		s.Fatalf("the engine has changed its arguments to %q", b)
	}
	clear(b)
	s.always(s.checkAll)
}

func purge(s *subject) {
	s.write(row("a", 1), row("a", 2), row("a", 5), row("a", 7), row("a\x00", 1), row("b", 3), row("b", 9),
		row("c", 2), row("c", 6), row("d", 1), row("d", 8))
	s.sync()
	for range 2 {
		s.purge(version("a", 5), version("b", 9), version("c", 4), version("absent", 8), version("a", 2))
		s.always(func() {
			for at := range engine.Stamp(11) {
				s.check(nil, nil, at)
				s.checkKey("a", at)
			}
		})
	}
	s.write(row("b", 10))
	s.checkAll()
}

// manyVersions purges keys with thousands of versions, which restarts have spread over several files.
func manyVersions(s *subject) {
	const files, perFile, last = 5, 700, 5 * 700
	s.write(row("all\x00", 1), row("most\x00", 1))
	for file := range engine.Stamp(files) {
		s.restart()
		var rows []engine.Row
		for stamp := file*perFile + 1; stamp <= (file+1)*perFile; stamp++ {
			rows = append(rows, row("all", stamp), row("most", stamp))
		}
		s.write(rows...)
	}
	s.check(nil, nil, 1234)
	s.sync()
	s.purge(version("all", 1000), version("most", 1000))
	s.checkAll()
	s.purge(version("all", last), version("most", last-2))
	s.always(func() {
		s.checkAll()
		s.checkKey("all", last)
		s.checkKey("most", last-1)
	})
}

// largestRows writes more rows of the largest size than the buffers of the small profile hold.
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
		if i%3 == 1 {
			purged = append(purged, engine.Version{Key: rows[i].Key, Stamp: 1})
		}
	}
	s.write(rows...)
	s.restart()
	if size := s.e.Size(); size < n*engine.KeyBytesMax/2 {
		s.Errorf("Size returned %d for %d random bytes", size, n*engine.KeyBytesMax)
	}
	s.purge(purged...)
	s.always(s.checkAll)
}

// marks also repeats unsynced writes after a restart, as a store does.
func marks(s *subject) {
	for i, mark := range []uint64{0, 7, 1 << 40, math.MaxUint64 - 1} {
		s.mark = mark
		s.sync()
		unsynced := row("a", engine.Stamp(i))
		s.write(unsynced)
		s.checkMark()
		s.close()
		s.open()
		s.write(unsynced)
		s.checkAll()
	}
}

// concurrency scans and purges while the engine grows. Every scan must have the rows of the calls that have returned.
func concurrency(s *subject) {
	const keys, writes, readers = 200, 40, 3
	var written atomic.Uint64
	var done atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer done.Store(true)
	repeat := func(call func(at engine.Stamp) error) {
		wg.Go(func() {
			for !done.Load() {
				if err := call(engine.Stamp(written.Load())); err != nil {
					s.Error(err)
					return
				}
			}
		})
	}
	for range readers {
		repeat(func(at engine.Stamp) error {
			s.e.Size()
			n := 0
			err := s.e.Scan([]byte("k"), nil, at, func(r engine.Row) bool {
				if bytes.Equal(r.Value, row("", r.Stamp).Value) {
					n++
				}
				return true
			})
			if n != keys*int(at) {
				err = errors.Join(err, fmt.Errorf("a scan at stamp %d has %d correct rows, want %d", at, n, keys*at))
			}
			return err
		})
	}
	repeat(func(at engine.Stamp) error { return s.e.Purge([]engine.Version{version("gone", at)}) })
	for stamp := engine.Stamp(1); stamp <= writes; stamp++ {
		rows := []engine.Row{row("gone", stamp)}
		for k := range keys {
			rows = append(rows, row(fmt.Sprint("k", k), stamp))
		}
		s.must("Write", s.e.Write(rows))
		if written.Store(uint64(stamp)); stamp%10 == 0 {
			s.sync()
		}
	}
}

// random makes the same pseudo-random calls in every run.
func random(s *subject) {
	const steps = 1500
	r := rand.New(rand.NewPCG(1, 2))
	key := func() string {
		b := make([]byte, 1+r.IntN(3))
		for i := range b {
			b[i] = "\x00\x01a\xff"[r.IntN(4)]
		}
		return string(b)
	}
	for now := engine.Stamp(1); now <= steps; now++ {
		at := now - engine.Stamp(r.Uint64N(uint64(min(now, 200))))
		switch n, a, b := r.IntN(200), key(), key(); {
		case n == 0:
			s.restart()
		case n < 15:
			s.sync()
			s.purge(version(a, at))
		case n < 80 && a != b && at > s.purged[b]:
			s.write(row(a, now), row(b, at))
		case n < 140 && a != b:
			s.check([]byte(min(a, b)), []byte(max(a, b)), at)
		default:
			s.checkKey(a, at)
		}
	}
	s.always(s.checkAll)
}
