package enginetest

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"testing"

	"github.com/quartet-kv/quartet/stored/engine"
)

// writeRowsMax is the number of rows that a store passes to one Write.
const writeRowsMax = 2048

// subject is an engine under test, and a sorted list of the rows that it must have.
type subject struct {
	*testing.T
	driver engine.Driver
	dir    string
	opens  int
	e      engine.Engine
	rows   []engine.Row
	purged map[string]engine.Stamp // the highest purged stamp of each key
	mark   uint64
}

func row(key string, stamp engine.Stamp) engine.Row {
	return engine.Row{Key: []byte(key), Value: fmt.Appendf(nil, "v%d", stamp), Stamp: stamp}
}

func version(key string, stamp engine.Stamp) engine.Version {
	return engine.Version{Key: []byte(key), Stamp: stamp}
}

func clone(r engine.Row) engine.Row {
	return engine.Row{Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value), Stamp: r.Stamp}
}

func compare(a, b engine.Row) int {
	return cmp.Or(bytes.Compare(a.Key, b.Key), cmp.Compare(b.Stamp, a.Stamp))
}

func (s *subject) must(call string, err error) {
	s.Helper()
	if err != nil {
		s.Fatalf("%s: %v", call, err)
	}
}

// open alternates between the profiles.
func (s *subject) open() {
	s.Helper()
	c := config(s.dir, failTest(s.T))
	c.SmallProfile = s.opens%2 == 0
	e, err := s.driver.Open(c)
	s.must("Open", err)
	s.e, s.opens = e, s.opens+1
	s.checkMark()
}

func (s *subject) close() {
	s.Helper()
	if e := s.e; e != nil {
		s.e = nil
		s.must("Close", e.Close())
	}
}

func (s *subject) sync() {
	s.Helper()
	s.syncMark(s.mark + 1)
}

func (s *subject) syncMark(mark uint64) {
	s.Helper()
	s.mark = mark
	s.must("Sync", s.e.Sync(s.mark))
	s.checkMark()
}

func (s *subject) checkMark() {
	s.Helper()
	if got := s.e.Synced(); got != s.mark {
		s.Fatalf("Synced returned %d, want %d", got, s.mark)
	}
}

func (s *subject) restart() {
	s.Helper()
	s.sync()
	s.close()
	s.open()
}

func (s *subject) write(rows ...engine.Row) {
	s.Helper()
	added := make([]engine.Row, len(rows))
	for i, r := range rows {
		added[i] = clone(r)
	}
	slices.SortFunc(added, compare)
	old := s.rows
	s.rows = make([]engine.Row, 0, len(old)+len(added))
	for _, r := range added {
		before, replaces := slices.BinarySearchFunc(old, r, compare)
		s.rows = append(append(s.rows, old[:before]...), r)
		old = old[before:]
		if replaces {
			old = old[1:]
		}
	}
	s.rows = append(s.rows, old...)
	for some := range slices.Chunk(rows, writeRowsMax) {
		s.must("Write", s.e.Write(some))
	}
}

func (s *subject) purge(versions ...engine.Version) {
	s.Helper()
	if s.purged == nil {
		s.purged = map[string]engine.Stamp{}
	}
	for _, v := range versions {
		s.purged[string(v.Key)] = max(s.purged[string(v.Key)], v.Stamp)
	}
	s.rows = slices.DeleteFunc(s.rows, func(r engine.Row) bool {
		stamp, ok := s.purged[string(r.Key)]
		return ok && r.Stamp <= stamp
	})
	s.must("Purge", s.e.Purge(versions))
}

// check compares a whole Scan with the list. It then checks that a Scan stops at the first row, and in the middle.
func (s *subject) check(lower, upper []byte, at engine.Stamp) {
	s.Helper()
	want := make([]engine.Row, 0, len(s.rows))
	for _, r := range s.rows {
		belowUpper := upper == nil || bytes.Compare(r.Key, upper) < 0
		if bytes.Compare(r.Key, lower) >= 0 && belowUpper && r.Stamp <= at {
			want = append(want, r)
		}
	}
	call := fmt.Sprintf("Scan(%.40q, %.40q, %d)", lower, upper, at)
	n, got := 0, theEnd
	s.must(call, s.e.Scan(lower, upper, at, func(r engine.Row) bool {
		switch {
		case got != theEnd: // an earlier row was wrong
		case r.Stamp <= at && at < s.purged[string(r.Key)]: // the row is purged, and may remain
		case n < len(want) && compare(r, want[n]) == 0 && bytes.Equal(r.Value, want[n].Value):
			n++
		default:
			got = describe(r)
		}
		return true
	}))
	if n < len(want) {
		s.Fatalf("%s: row %d is %s, want %s", call, n, got, describe(want[n]))
	}
	if got != theEnd {
		s.Fatalf("%s: row %d is %s, want %s", call, n, got, theEnd)
	}
	for _, last := range slices.Compact([]int{1, 1 + len(want)/2}) {
		calls := 0
		s.must(call, s.e.Scan(lower, upper, at, func(engine.Row) bool {
			calls++
			return calls < last
		}))
		if calls > last || calls < min(last, len(want)) {
			s.Fatalf("%s has %d rows, and made %d calls of a function that returns false at call %d", call, len(want), calls, last)
		}
	}
}

// theEnd describes the place after the last row of a scan.
const theEnd = "the end"

func describe(r engine.Row) string { return fmt.Sprintf("%.40q@%d=%.40q", r.Key, r.Stamp, r.Value) }

func (s *subject) checkAll() {
	s.Helper()
	s.check(nil, nil, engine.MaxStamp)
}

func (s *subject) checkKey(key string, at engine.Stamp) {
	s.Helper()
	s.check([]byte(key), []byte(key+"\x00"), at)
}

// always runs check now, after a restart, after Reclaim, and after a restart without a Sync.
func (s *subject) always(check func()) {
	s.Helper()
	check()
	s.restart()
	check()
	if r, ok := s.e.(engine.Reclaimer); ok {
		s.must("Reclaim", r.Reclaim())
		check()
	}
	s.close()
	s.open()
	check()
}
