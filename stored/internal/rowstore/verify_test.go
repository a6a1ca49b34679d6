package rowstore

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
)

// liar is an engine that sometimes changes the rows of an iterator, and never returns an error for it.
type liar struct {
	engine.Engine
	random *rand.Rand
	lie    func(l *liar, rows []engine.Row, at int) []engine.Row
	on     bool
	all    []engine.Row // ever committed
}

func (l *liar) Write(rows []engine.Row) error {
	for _, r := range rows {
		l.all = append(l.all, engine.Row{Key: r.Key, Value: bytes.Clone(r.Value), Stamp: r.Stamp})
	}
	return l.Engine.Write(rows)
}

func (l *liar) Scan(lower, upper []byte, at engine.Stamp, each func(engine.Row) bool) error {
	rows, err := collect(engine.Iterate(l.Engine, engine.IterOptions{Lower: lower, Upper: upper, At: at, AllVersions: true}), func(engine.Row) bool { return true })
	if l.on && len(rows) > 0 && l.random.IntN(200) == 0 {
		rows = l.lie(l, rows, l.random.IntN(len(rows)))
	}
	slices.Values(rows)(each)
	return err
}

var lies = map[string]func(l *liar, rows []engine.Row, at int) []engine.Row{
	"drops a row":   func(_ *liar, rows []engine.Row, at int) []engine.Row { return slices.Delete(rows, at, at+1) },
	"drops a range": func(_ *liar, rows []engine.Row, at int) []engine.Row { return rows[at+1:] },
	"ends early":    func(_ *liar, rows []engine.Row, at int) []engine.Row { return rows[:at] },
	"repeats a row": func(_ *liar, rows []engine.Row, at int) []engine.Row { return slices.Insert(rows, at, rows[at]) },
	"reorders rows": func(_ *liar, rows []engine.Row, _ int) []engine.Row { slices.Reverse(rows); return rows },
	"returns an older value": func(l *liar, rows []engine.Row, at int) []engine.Row {
		rows[at].Value = l.all[slices.IndexFunc(l.all, func(r engine.Row) bool { return bytes.Equal(r.Key, rows[at].Key) })].Value
		return rows
	},
	"revives purged values": func(l *liar, rows []engine.Row, _ int) []engine.Row {
		first, last := rows[0].Key, rows[len(rows)-1].Key
		for _, r := range l.all {
			e, _ := decodeEntry(r)
			if e.size > 0 && bytes.Compare(r.Key, first) > 0 && bytes.Compare(r.Key, last) < 0 && !slices.ContainsFunc(rows, func(s engine.Row) bool { return sameRow(r, s) }) {
				rows = append(rows, r)
			}
		}
		slices.SortFunc(rows, func(a, b engine.Row) int {
			return compareEntries(entry{key: a.Key, stamp: a.Stamp}, entry{key: b.Key, stamp: b.Stamp})
		})
		return rows
	},
}

// Every read either agrees with the model or fails with ErrIndex, and a rebuild repairs the store.
func TestLyingEngineNeverCausesAWrongResult(t *testing.T) {
	for name, lie := range lies {
		for seed := range seeds(1) {
			t.Run(fmt.Sprint(name, "/", seed), func(t *testing.T) {
				t.Parallel()
				var index *liar
				c := small(onMemory())
				c.OpenIndex = func(string, func(error)) (engine.Engine, error) {
					index = &liar{Engine: memory.New(), random: rand.New(rand.NewPCG(seed, 2)), lie: lie}
					return index, nil
				}
				f := newFixture(t, seed, c)
				f.lying = true
				const detections, stepsMax = 4, 2000
				for steps, found := 0, 0; found < detections; steps++ {
					index.on = true
					err := errors.Join(f.step(), f.checkSome())
					switch {
					case steps == stepsMax:
						t.Fatalf("only %d lies were detected", found)
					case errors.Is(err, ErrIndex) && errors.Is(f.store.Watch(t.Context()), ErrIndex):
						found++
						f.rebuild()
						f.checkAll()
					default:
						must(t, err)
					}
				}
			})
		}
	}
}

func TestScrubFindsALostOldVersion(t *testing.T) {
	index := memory.New()
	c := small(onMemory())
	c.OpenIndex = func(string, func(error)) (engine.Engine, error) { return index, nil }
	f := newFixture(t, 1, c)
	f.write(200)
	f.checkpoint()
	f.checkAll()
	oldest := f.versions["km0"][0]
	must(t, index.Purge([]engine.Version{{Key: oldest.Key, Stamp: oldest.Stamp}}))
	if err := f.store.Scrub(func(int) error { return nil }); !errors.Is(err, ErrIndex) {
		t.Errorf("the scrub returned %v", err)
	}
}

// Badger opens without an error after its manifest has lost a table.
func TestScrubFindsATableThatBadgerHasLost(t *testing.T) {
	f := newFixture(t, 1, onBadger(t))
	f.write(200)
	f.checkpoint()
	must(t, f.store.Close())
	manifest := filepath.Join(f.config.path(indexDir), "MANIFEST")
	info, err := os.Stat(manifest)
	must(t, err)
	must(t, os.Truncate(manifest, info.Size()-1))
	f.open()
	if err := f.store.Scrub(func(int) error { return nil }); !errors.Is(err, ErrIndex) {
		t.Errorf("the scrub returned %v", err)
	}
	f.rebuild()
	f.checkAll()
}

// panicking is an engine whose scans panic.
type panicking struct{ engine.Engine }

func (panicking) Scan([]byte, []byte, engine.Stamp, func(engine.Row) bool) error { panic("bad page") }

func TestFailuresOfAnEngineLeadToARebuild(t *testing.T) {
	for name, provoke := range map[string]func(s *Store, fail func(error)){
		"panic":      func(s *Store, _ func(error)) { _ = s.Scrub(func(int) error { return nil }) },
		"background": func(_ *Store, fail func(error)) { fail(engine.ErrCorrupt) },
	} {
		c := onMemory()
		var fail func(error)
		c.OpenIndex = func(_ string, report func(error)) (engine.Engine, error) {
			fail = report
			return panicking{memory.New()}, nil
		}
		f := newFixture(t, 1, c)
		f.put([]byte("p"), 1)
		f.checkpoint()
		if provoke(f.store, fail); !errors.Is(f.store.Err(), ErrIndex) {
			t.Errorf("%s: the store has the error %v", name, f.store.Err())
		}
	}
}
