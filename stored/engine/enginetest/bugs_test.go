package enginetest_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/quartet-kv/quartet/stored/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
)

// bug changes an engine that has just been opened.
type bug func(*wrong)

// plantedPanic is the only panic with which a child process may end.
const plantedPanic = "a planted panic"

// leakedFiles keeps the garbage collector from closing the files.
var leakedFiles []*os.File

// bugs has the planted bugs, by their names in testdata/contract.txt.
var bugs = map[string]bug{
	// Write
	"takes a zero byte for a deletion": dropsRows(func(_ *wrong, r engine.Row) bool { return string(r.Value) == "\x00" }),
	"loses the stamp 0":                dropsRows(func(_ *wrong, r engine.Row) bool { return r.Stamp == 0 }),
	"loses the highest stamp":          dropsRows(func(_ *wrong, r engine.Row) bool { return r.Stamp == engine.MaxStamp-1 }),
	"ignores stamps below those of earlier calls": dropsRows(func(w *wrong, r engine.Row) bool {
		rows := rowsOf(w.base, engine.Version{Key: r.Key, Stamp: engine.MaxStamp})
		return len(rows) > 0 && rows[0].Stamp > r.Stamp
	}),
	"keeps the first value": dropsRows(func(w *wrong, r engine.Row) bool {
		rows := rowsOf(w.base, engine.Version{Key: r.Key, Stamp: r.Stamp})
		return len(rows) > 0 && rows[0].Stamp == r.Stamp
	}),
	"truncates the longest keys":   changesRows(func(r *engine.Row) { r.Key = head(r.Key, engine.KeyBytesMax-1) }),
	"truncates the longest values": changesRows(func(r *engine.Row) { r.Value = head(r.Value, engine.ValueBytesMax-1) }),
	"writes only 2,000 rows of a call": func(w *wrong) {
		w.write = func(rows []engine.Row) error { return w.base.Write(head(rows, 2000)) }
	},
	"sorts the rows of Write": func(w *wrong) {
		w.write = func(rows []engine.Row) error {
			slices.SortFunc(rows, func(a, b engine.Row) int { return bytes.Compare(a.Key, b.Key) })
			return w.base.Write(rows)
		}
	},
	"keeps the keys of Write": func(w *wrong) {
		var kept []engine.Row
		w.write = func(rows []engine.Row) error {
			kept = append(kept, rows...)
			return w.base.Write(rows)
		}
		w.sync = func(mark uint64) error { return errors.Join(w.base.Write(kept), w.base.Sync(mark)) }
	},
	"shows rows only after Sync": func(w *wrong) {
		flush := buffersRows(w)
		w.sync = func(mark uint64) error { return errors.Join(flush(), w.base.Sync(mark)) }
	},
	"hides all rows during a Write": func(w *wrong) {
		var writing atomic.Bool
		hidden, hide := context.WithCancel(context.Background())
		w.write = func(rows []engine.Row) error {
			writing.Store(true)
			defer writing.Store(false)
			if rows[0].Stamp > 1 { // the Write lasts until a Scan has missed the rows of the first one
				<-hidden.Done()
			}
			return w.base.Write(rows)
		}
		w.scan = func(q query) error {
			if writing.Load() && q.at > 0 {
				hide()
				return nil
			}
			return w.baseScan(q)
		}
	},

	// Scan
	"excludes the lower bound": changesQuery(func(q *query) { q.lower = successor(q.lower) }),
	"includes the upper bound": changesUpper(func(q *query) { q.upper = successor(q.upper) }),
	"truncates a long bound":   changesUpper(func(q *query) { q.upper = head(q.upper, engine.KeyBytesMax) }),
	"appends to a bound":       changesUpper(func(q *query) { _ = append(q.upper, 0) }),
	"takes the range of one key for a prefix": changesUpper(func(q *query) {
		if bytes.Equal(q.upper, successor(q.lower)) {
			q.upper = append(slices.Clip(q.lower), 0xff)
		}
	}),
	"takes the byte 0xff for no bound": changesQuery(func(q *query) {
		if q.upper == nil {
			q.upper = []byte{0xff}
		}
	}),
	"ignores the stamp":  changesQuery(func(q *query) { q.at = engine.MaxStamp }),
	"excludes the stamp": changesQuery(func(q *query) { q.at = max(q.at, 1) - 1 }),
	"refuses an empty bound": func(w *wrong) {
		w.scan = func(q query) error {
			if len(q.lower) == 0 {
				return errors.New("empty key")
			}
			return w.baseScan(q)
		}
	},
	"does not stop":                   doesNotStopAfter(0),
	"does not stop after 10,000 rows": doesNotStopAfter(10_000),
	"returns only the newest version": changesResult(func(rows []engine.Row) []engine.Row {
		return slices.CompactFunc(rows, func(a, b engine.Row) bool { return bytes.Equal(a.Key, b.Key) })
	}),
	"returns the lowest stamp first": sortsBy(func(a, b engine.Row) int {
		return cmp.Or(bytes.Compare(a.Key, b.Key), cmp.Compare(a.Stamp, b.Stamp))
	}),
	"sorts by the key and the stamp as one string": sortsBy(func(a, b engine.Row) int {
		join := func(r engine.Row) []byte { return binary.BigEndian.AppendUint64(slices.Clip(r.Key), ^uint64(r.Stamp)) }
		return bytes.Compare(join(a), join(b))
	}),
	"loses the row after 10,000":   resumes(10_000, func(*query, engine.Row) int { return 2 }),
	"loses the row after 65,536":   resumes(65_536, func(*query, engine.Row) int { return 2 }),
	"repeats the row after 10,000": resumes(10_000, func(*query, engine.Row) int { return 0 }),
	"continues at the next key after 10,000 rows": resumes(10_000, func(q *query, last engine.Row) int {
		q.lower = successor(last.Key)
		return 0
	}),
	"forgets the upper bound after 10,000 rows": resumes(10_000, func(q *query, _ engine.Row) int {
		q.upper = nil
		return 1
	}),
	"forgets the stamp after 10,000 rows": resumes(10_000, func(q *query, _ engine.Row) int {
		q.at = engine.MaxStamp
		return 1
	}),

	// Purge
	"does not purge":              purgesEach(func(*wrong, engine.Version) error { return nil }),
	"purges only below the stamp": purgesEach(func(w *wrong, v engine.Version) error { return w.purgeOne(v.Key, v.Stamp-1) }),
	"purges the newer rows too":   purgesEach(func(w *wrong, v engine.Version) error { return w.purgeOne(v.Key, engine.MaxStamp) }),
	"purges longer keys too": purgesEach(func(w *wrong, v engine.Version) error {
		return errors.Join(w.purgeOne(v.Key, v.Stamp), w.purgeOne(successor(v.Key), v.Stamp))
	}),
	"does not purge the stamp 0": purgesEach(func(w *wrong, v engine.Version) error {
		if v.Stamp == 0 {
			return nil
		}
		return w.purgeOne(v.Key, v.Stamp)
	}),
	"refuses to purge an absent key": purgesEach(func(w *wrong, v engine.Version) error {
		if len(rowsOf(w.base, v)) == 0 {
			return errors.New("not found")
		}
		return w.purgeOne(v.Key, v.Stamp)
	}),
	"purges only 65,536 rows of a key": purgesEach(func(w *wrong, v engine.Version) error {
		rows := rowsOf(w.base, v)
		return w.purgeOne(v.Key, rows[max(0, len(rows)-65_536)].Stamp)
	}),
	"purges only 2,000 versions of a call": func(w *wrong) {
		w.purge = func(versions []engine.Version) error { return w.base.Purge(head(versions, 2000)) }
	},
	"sorts the versions of Purge": func(w *wrong) {
		w.purge = func(versions []engine.Version) error {
			slices.SortFunc(versions, func(a, b engine.Version) int { return bytes.Compare(a.Key, b.Key) })
			return w.base.Purge(versions)
		}
	},
	"keeps the keys of Purge": func(w *wrong) {
		var kept []engine.Version
		w.purge = func(versions []engine.Version) error {
			kept = append(kept, versions...)
			return nil
		}
		w.scan = func(q query) error { return errors.Join(w.base.Purge(kept), w.baseScan(q)) }
	},
	"shows purged rows at the given stamp": func(w *wrong) {
		var purged []engine.Version
		w.purge = func(versions []engine.Version) error {
			purged = append(purged, versions...)
			return nil
		}
		w.sync = func(mark uint64) error { return errors.Join(w.base.Purge(purged), w.base.Sync(mark)) }
		w.scan = func(q query) error {
			return w.base.Scan(q.lower, q.upper, q.at, func(r engine.Row) bool {
				hides := func(v engine.Version) bool { return bytes.Equal(v.Key, r.Key) && r.Stamp <= v.Stamp && q.at > v.Stamp }
				return slices.ContainsFunc(purged, hides) || q.each(r)
			})
		}
	},
	"purges from the newest row, one by one":       purgesNewestFirst(1),
	"purges from the newest row, 65,536 at a time": purgesNewestFirst(65_536),
	"keeps the old half of an unsynced purge": func(w *wrong) {
		var old []engine.Row
		purgesEach(func(w *wrong, v engine.Version) error {
			rows := rowsOf(w.base, v)
			old = append(old, rows[len(rows)/2:]...)
			return w.purgeOne(v.Key, v.Stamp)
		})(w)
		w.close = func() error { return errors.Join(w.base.Write(old), w.base.Sync(w.base.Synced()), w.base.Close()) }
	},

	// Sync and Synced
	"writes only in Close": func(w *wrong) {
		flush := buffersRows(w)
		w.close = func() error { return errors.Join(flush(), w.base.Close()) }
	},
	"stores the mark before the rows": func(w *wrong) {
		var rows, earlier []engine.Row
		w.write = func(more []engine.Row) error {
			rows = append(rows, more...) // the test Kill does not reuse their memory
			return nil
		}
		w.sync = func(mark uint64) error {
			err := errors.Join(w.base.Write(earlier), w.base.Sync(mark))
			earlier, rows = rows, nil
			return err
		}
	},
	"does not sync a purge": func(w *wrong) {
		w.purge = func([]engine.Version) error { return nil } // a killed process never scans
	},
	"truncates the mark": func(w *wrong) {
		w.sync = func(mark uint64) error { return w.base.Sync(uint64(uint32(mark))) }
	},
	"keeps the highest mark": func(w *wrong) {
		w.sync = func(mark uint64) error { return w.base.Sync(max(mark, w.base.Synced())) }
	},
	"skips a Sync with the same mark": func(w *wrong) {
		w.sync = func(mark uint64) error {
			if mark == w.base.Synced() {
				return nil
			}
			return w.base.Sync(mark)
		}
	},
	"returns the mark only after a restart": func(w *wrong) {
		mark := w.base.Synced()
		w.synced = func() uint64 { return mark }
	},
	"forgets the mark at a restart": func(w *wrong) { must(w.base.Sync(0)) },
	"begins with the mark 1":        func(w *wrong) { must(w.base.Sync(max(1, w.base.Synced()))) },

	// Size, Reclaim and Close
	"has no size": func(w *wrong) { w.size = func() int64 { return 0 } },
	"frees no space": func(w *wrong) {
		w.size = func() int64 { return max(w.base.Size(), 16<<20) }
	},
	"loses old versions in Reclaim": func(w *wrong) {
		w.reclaim = func() error { return w.purgeOne([]byte("a"), 1) }
	},
	"leaves a goroutine": func(*wrong) { go func() { select {} }() },
	"leaves a file open": func(w *wrong) {
		f, err := os.Create(filepath.Join(w.config.Dir, "log"))
		must(err)
		leakedFiles = append(leakedFiles, f)
	},

	// Open
	"begins with a row":            func(w *wrong) { must(w.base.Write([]engine.Row{{Key: []byte("version"), Value: []byte("1")}})) },
	"calls Fail without a failure": func(w *wrong) { w.config.Fail(errors.New("nothing to merge")) },
	"begins empty at every start": func(w *wrong) {
		disk := w.base
		w.use(memory.New())
		w.sync, w.synced = disk.Sync, disk.Synced
		w.close = disk.Close
	},
	"refuses another profile": func(w *wrong) {
		if !w.config.SmallProfile {
			w.openErr = errors.New("the files have another profile")
		}
	},
	"remembers the name of its directory": func(*wrong) {}, // as every engine of volatileDisks does
	"does not wrap ErrCorrupt": onCorruptFiles(func(w *wrong) {
		w.scan = func(query) error { return errors.New("unreadable") }
	}),
	"blocks on corrupt files": onCorruptFiles(func(*wrong) { select {} }),
	"panics in the background on corrupt files": onCorruptFiles(func(*wrong) {
		go panic(plantedPanic)
		select {}
	}),

	// plantedDriver has the bugs of CheckOptions.
	"accepts every option": func(*wrong) {},
	"refuses the defaults": func(*wrong) {},
}

func head[T any](s []T, n int) []T { return s[:min(n, len(s))] }

func dropsRows(drop func(*wrong, engine.Row) bool) bug {
	return func(w *wrong) {
		w.write = func(rows []engine.Row) error {
			return w.base.Write(slices.DeleteFunc(slices.Clone(rows), func(r engine.Row) bool { return drop(w, r) }))
		}
	}
}

func changesRows(change func(*engine.Row)) bug {
	return func(w *wrong) {
		w.write = func(rows []engine.Row) error {
			rows = slices.Clone(rows)
			for i := range rows {
				change(&rows[i])
			}
			return w.base.Write(rows)
		}
	}
}

// buffersRows makes Write keep its rows until a call of flush.
func buffersRows(w *wrong) (flush func() error) {
	var pending []engine.Row
	w.write = func(rows []engine.Row) error {
		for _, r := range rows {
			pending = append(pending, clone(r))
		}
		return nil
	}
	return func() error { return w.base.Write(pending) }
}

func changesQuery(change func(*query)) bug {
	return func(w *wrong) {
		w.scan = func(q query) error {
			change(&q)
			return w.baseScan(q)
		}
	}
}

// changesUpper changes the queries that have an upper bound.
func changesUpper(change func(*query)) bug {
	return changesQuery(func(q *query) {
		if q.upper != nil {
			change(q)
		}
	})
}

func doesNotStopAfter(rows int) bug {
	return changesQuery(func(q *query) {
		each, n := q.each, 0
		q.each = func(r engine.Row) bool {
			n++
			return each(r) || n > rows
		}
	})
}

func changesResult(change func([]engine.Row) []engine.Row) bug {
	return func(w *wrong) {
		w.scan = func(q query) error {
			var rows []engine.Row
			err := w.base.Scan(q.lower, q.upper, q.at, func(r engine.Row) bool {
				rows = append(rows, r)
				return true
			})
			for _, r := range change(rows) {
				if !q.each(r) {
					break
				}
			}
			return err
		}
	}
}

func sortsBy(compare func(a, b engine.Row) int) bug {
	return changesResult(func(rows []engine.Row) []engine.Row { return slices.SortedFunc(slices.Values(rows), compare) })
}

// resumes makes Scan read one batch of rows, and then seek to the last row of that batch. The function change may
// alter the second query. It returns the number of rows to skip there, which is 1 in a correct engine.
func resumes(batch int, change func(q *query, last engine.Row) (skip int)) bug {
	return func(w *wrong) {
		w.scan = func(q query) error {
			var last engine.Row
			n, more := 0, true
			err := w.base.Scan(q.lower, q.upper, q.at, func(r engine.Row) bool {
				n++
				last, more = r, q.each(r)
				return more && n < batch
			})
			if !more || n < batch {
				return err
			}
			q.lower = last.Key
			skip := change(&q, last)
			return w.base.Scan(q.lower, q.upper, q.at, func(r engine.Row) bool {
				if bytes.Equal(r.Key, last.Key) && r.Stamp > last.Stamp {
					return true
				}
				skip--
				return skip >= 0 || q.each(r)
			})
		}
	}
}

func (w *wrong) purgeOne(key []byte, stamp engine.Stamp) error {
	return w.base.Purge([]engine.Version{{Key: key, Stamp: stamp}})
}

func purgesEach(purge func(*wrong, engine.Version) error) bug {
	return func(w *wrong) {
		w.purge = func(versions []engine.Version) (err error) {
			for _, v := range versions {
				err = errors.Join(err, purge(w, v))
			}
			return err
		}
	}
}

// purgesNewestFirst makes the newest rows of a key disappear one step before the others.
func purgesNewestFirst(step int) bug {
	return func(w *wrong) {
		var remaining atomic.Pointer[engine.Row] // the newest row that the first step has left
		purgesEach(func(w *wrong, v engine.Version) error {
			rows := rowsOf(w.base, v)
			if len(rows) > step {
				remaining.Store(&rows[step])
				defer remaining.Store(nil)
				w.awaitScans(2) // the first may have begun earlier
			}
			return w.purgeOne(v.Key, v.Stamp)
		})(w)
		changesQuery(func(q *query) {
			r := remaining.Load()
			if r != nil {
				q.at = r.Stamp
			}
		})(w)
	}
}

// onCorruptFiles plants a bug in an engine whose files Pebble has refused. Open then succeeds.
func onCorruptFiles(plant bug) bug {
	return func(w *wrong) {
		if w.openErr != nil {
			w.openErr = nil
			plant(w)
		}
	}
}
