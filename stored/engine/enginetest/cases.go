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
	all := []engine.Stamp{1 << 32, 0, 255, engine.MaxStamp - 1, 256, 1 << 63, 1}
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
	for _, stamp := range slices.Sorted(slices.Values(all)) {
		s.purge(version("a", stamp))
		s.checkAll()
	}
}

func replace(s *subject) {
	s.write(row("a", 4), row("a", 5), row("b", 4))
	s.restart()
	for _, value := range []string{"longer than before", "\x00", "\xff"} {
		s.write(engine.Row{Key: []byte("a"), Value: []byte(value), Stamp: 4})
		s.checkAll()
	}
	s.always(s.checkAll)
}

// memory checks that the engine neither keeps nor changes the memory of its arguments. The rows and the
// versions are not sorted, and each slice has capacity beyond its end.
func memory(s *subject) {
	const text = "keyvalue and the bytes after them"
	b := []byte(text)
	rows := []engine.Row{
		{Key: b[3:8], Value: b[:3], Stamp: 1}, {Key: b[:3], Value: b[3:8], Stamp: 1}, {Key: b[:3], Value: b[9:12], Stamp: 2},
	}
	versions := []engine.Version{{Key: b[3:7], Stamp: 1}, {Key: b[:3], Stamp: 1}}
	before := fmt.Sprintf("%v %v %v", b, rows, versions)
	s.write(rows...)
	s.check(b[:2], b[:4], 1)
	s.purge(versions...)
	after := fmt.Sprintf("%v %v %v", b, rows, versions)
	if after != before {
		s.Fatalf("the engine has changed its arguments\nfrom %s\nto   %s", before, after)
	}
	clear(b)
	clear(rows)
	clear(versions)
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

// marks uses marks that rise, repeat and fall. It also repeats unsynced writes after a restart, as a store does.
func marks(s *subject) {
	for i, mark := range []uint64{1, 1 << 40, math.MaxUint64, 7, 7, 0} {
		s.write(row("synced", engine.Stamp(i)))
		s.syncMark(mark)
		unsynced := row("unsynced", engine.Stamp(i))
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
