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

func (l *liar) Commit(pos engine.Position, rows []engine.Row) error {
	for _, r := range rows {
		l.all = append(l.all, engine.Row{Key: r.Key, Value: bytes.Clone(r.Value), Stamp: r.Stamp})
	}
	return l.Engine.Commit(pos, rows)
}

func (l *liar) Iterate(opts engine.IterOptions) engine.Iterator {
	rows, err := collect(l.Engine.Iterate(opts), func(engine.Row) bool { return true })
	if l.on && len(rows) > 0 && l.random.IntN(200) == 0 {
		rows = l.lie(l, rows, l.random.IntN(len(rows)))
	}
	return &sliceIterator{rows: rows, err: err}
}

type sliceIterator struct {
	rows []engine.Row
	row  engine.Row
	err  error
}

func (i *sliceIterator) Next() bool {
	if len(i.rows) == 0 {
		return false
	}
	i.row, i.rows = i.rows[0], i.rows[1:]
	return true
}

func (i *sliceIterator) Row() engine.Row { return i.row }
func (i *sliceIterator) Err() error      { return i.err }
func (i *sliceIterator) Close()          {}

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
				c.OpenIndex = func(string) (engine.Engine, error) {
					index = &liar{Engine: memory.New(), random: rand.New(rand.NewPCG(seed, 2)), lie: lie}
					return index, nil
				}
				f := newFixture(t, seed, c)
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
	c.OpenIndex = func(string) (engine.Engine, error) { return index, nil }
	f := newFixture(t, 1, c)
	f.write(200)
	f.checkpoint()
	f.checkAll()
	oldest := f.versions["km0"][0]
	_, err := index.Sync()
	must(t, errors.Join(err, index.Purge(0, []engine.Version{{Key: oldest.Key, Stamp: oldest.Stamp}})))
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
