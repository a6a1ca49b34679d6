package writebehind

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/badger"
	"github.com/quartet-kv/quartet/stored/internal/engine/enginetest"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
)

// eager takes every tombstone for a burst.
func eager(e engine.Engine) *Engine {
	w := New(e, nil)
	w.limits = limits{burstRowsMin: 1, rowsMax: 40, keyBytesMax: 1 << 20, writeRows: 2}
	return w
}

type disk struct{ *memory.Disk }

func (d disk) Open(t testing.TB) engine.Engine {
	e, err := d.Disk.Open()
	if err != nil {
		t.Fatal(err)
	}
	return eager(e)
}

func TestEngine(t *testing.T) {
	enginetest.Run(t, func(testing.TB) enginetest.Disk { return disk{memory.NewDisk()} })
}

// pair is an Engine and a plain one that must agree, and the log of both.
type pair struct {
	disk  *memory.Disk
	e     *Engine
	plain engine.Engine
	log   []commit
	stamp engine.Stamp
}

type commit struct {
	pos  engine.Position
	rows []engine.Row
}

// TestModel: whatever of the backlog is written, and whatever a power cut leaves, readers cannot
// tell.
func TestModel(t *testing.T) {
	key := rapid.Custom(func(rt *rapid.T) []byte { return []byte(rapid.StringMatching(`[ab]{0,3}`).Draw(rt, "key")) })
	rapid.Check(t, func(rt *rapid.T) {
		p := &pair{disk: memory.NewDisk(), plain: memory.New()}
		p.open(rt)
		rt.Repeat(map[string]func(*rapid.T){
			"":         func(rt *rapid.T) { p.get(rt, key); p.iterate(rt, key) },
			"commit":   func(rt *rapid.T) { p.commit(rt, key) },
			"commit 2": func(rt *rapid.T) { p.commit(rt, key) },
			"commit 3": func(rt *rapid.T) { p.commit(rt, key) },
			"write":    p.write,
			"rarely":   p.rarely,
		})
	})
}

func must(rt *rapid.T, errs ...error) {
	rt.Helper()
	if err := errors.Join(errs...); err != nil {
		rt.Fatal(err)
	}
}

func (p *pair) open(rt *rapid.T) {
	e, err := p.disk.Open()
	must(rt, err)
	p.e = eager(e)
	p.e.burstRowsMin = rapid.IntRange(1, 3).Draw(rt, "burst")
}

func (p *pair) commit(rt *rapid.T, key *rapid.Generator[[]byte]) {
	var rows []engine.Row
	for range rapid.IntRange(0, 4).Draw(rt, "commands") {
		p.stamp++
		for _, k := range rapid.SliceOfNDistinct(key, 0, 4, func(k []byte) string { return string(k) }).Draw(rt, "keys") {
			rows = append(rows, engine.Row{Key: k, Value: []byte(rapid.SampledFrom([]string{"", "", "v"}).Draw(rt, "value")), Stamp: p.stamp})
		}
	}
	c := commit{engine.Position{Stamp: p.stamp}, rows}
	p.log = append(p.log, c)
	must(rt, p.e.Commit(c.pos, c.rows), p.plain.Commit(c.pos, c.rows))
	if waiting, _ := p.e.Backlog(); waiting > p.e.rowsMax {
		rt.Fatalf("a backlog of %d rows", waiting)
	}
}

func (p *pair) write(rt *rapid.T) {
	if runs := p.e.runs(); len(runs) > 0 {
		_, err := p.e.write(runs[0])
		must(rt, err)
	}
}

func (p *pair) rarely(rt *rapid.T) {
	switch rapid.IntRange(0, 3).Draw(rt, "what") {
	case 0:
		pos, err := p.e.Sync()
		if must(rt, err); pos.Stamp != p.stamp {
			rt.Fatalf("synced %d of %d", pos.Stamp, p.stamp)
		}
	case 1:
		_, err := p.e.Engine.Sync() // as if a burst had come between the two steps of Sync
		must(rt, err)
	case 2:
		p.cut(rt)
	case 3:
		p.writeAgain(rt)
	}
}

// cut loses what a power cut may, and replays the log from where the engine says that it stands.
func (p *pair) cut(rt *rapid.T) {
	p.disk.PowerCut(func(engine.Row) bool { return rapid.Bool().Draw(rt, "kept") })
	p.open(rt)
	synced := p.e.Synced()
	for _, c := range p.log {
		if c.pos.Stamp > synced.Stamp {
			must(rt, p.e.Commit(c.pos, c.rows))
		}
	}
}

// writeAgain gives a version of the last commit a value, for good.
func (p *pair) writeAgain(rt *rapid.T) {
	if len(p.log) == 0 || len(p.log[len(p.log)-1].rows) == 0 {
		return
	}
	c := p.log[len(p.log)-1]
	c.rows[0].Value = []byte("again")
	must(rt, p.e.Commit(c.pos, c.rows[:1]), p.plain.Commit(c.pos, c.rows[:1]))
	_, err := p.e.Sync()
	must(rt, err)
}

func (p *pair) at(rt *rapid.T) engine.Stamp {
	return p.stamp + 1 - engine.Stamp(rapid.Uint64Range(0, uint64(p.stamp)+1).Draw(rt, "back"))
}

func (p *pair) get(rt *rapid.T, key *rapid.Generator[[]byte]) {
	k, at := key.Draw(rt, "key"), p.at(rt)
	get := func(e engine.Engine) string {
		value, stamp, err := e.Get(k, at)
		return fmt.Sprintf("%#v@%d %v", value, stamp, err)
	}
	if got, want := get(p.e), get(p.plain); got != want {
		rt.Fatalf("get %q@%d = %s, want %s", k, at, got, want)
	}
}

func (p *pair) iterate(rt *rapid.T, key *rapid.Generator[[]byte]) {
	order := rapid.IntRange(0, 2).Draw(rt, "order")
	o := engine.IterOptions{Lower: key.Draw(rt, "lower"), At: p.at(rt), Reverse: order == 1, AllVersions: order == 2, KeysOnly: rapid.Bool().Draw(rt, "keys only")}
	if rapid.Bool().Draw(rt, "bounded") {
		o.Upper = key.Draw(rt, "upper")
	}
	walk := func(e engine.Engine) (rows []string) {
		it := e.Iterate(o)
		defer it.Close()
		for it.Next() {
			rows = append(rows, fmt.Sprintf("%q=%#v@%d", it.Row().Key, it.Row().Value, it.Row().Stamp))
		}
		must(rt, it.Err())
		return rows
	}
	if got, want := walk(p.e), walk(p.plain); !slices.Equal(got, want) {
		rt.Fatalf("iterate %+v\n got %v\nwant %v", o, got, want)
	}
}

// rowsOf are n keys at a stamp.
func rowsOf(n int, value string, stamp engine.Stamp) []engine.Row {
	rows := make([]engine.Row, n)
	for i := range rows {
		rows[i] = engine.Row{Key: fmt.Appendf(nil, "key-%08d", i), Value: []byte(value), Stamp: stamp}
	}
	return rows
}

// TestBurstIsWrittenAtLeisure, at the pace that stores have. The clock is the test's.
func TestBurstIsWrittenAtLeisure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inner := memory.New()
		e := New(inner, nil)
		e.rowsMax = 8 * e.writeRows
		go func() {
			if err := e.Run(t.Context()); err != nil {
				t.Error(err)
			}
		}()
		commit := func(n int, value string, stamp engine.Stamp) {
			if err := e.Commit(engine.Position{Stamp: stamp}, rowsOf(n, value, stamp)); err != nil {
				t.Fatal(err)
			}
		}
		want := func(when string, written int, synced engine.Stamp) {
			t.Helper()
			synctest.Wait()
			it, rows := inner.Iterate(engine.IterOptions{At: 9, AllVersions: true}), 0
			for it.Next() {
				rows++
			}
			it.Close()
			if pos, err := inner.Sync(); err != nil || rows != written || pos.Stamp != synced {
				t.Fatalf("%s the engine has %d rows and stands at %d, want %d and %d; %v", when, rows, pos.Stamp, written, synced, err)
			}
		}
		few, burst := e.burstRowsMin-1, 4*e.writeRows
		commit(few, "", 1)
		want("after a few tombstones", few, 1)
		commit(burst, "", 2)
		commit(1, "put", 3)
		time.Sleep(e.holdFor - time.Millisecond)
		want("soon after a burst and a put", few+1, 1)
		time.Sleep(time.Millisecond + e.writeEvery)
		want("later", few+1+burst/2, 1)
		time.Sleep(2 * e.writeEvery)
		want("in the end", few+1+burst, 3)
		commit(e.rowsMax+1, "", 4)
		want("after a burst that there is no room for", few+1+burst+e.rowsMax+1, 4)
	})
}

// overtaken is an engine whose reads have their answer, and then something happens.
type overtaken struct {
	engine.Engine
	then func()
}

func (o *overtaken) Get(key []byte, at engine.Stamp) ([]byte, engine.Stamp, error) {
	defer o.then()
	return o.Engine.Get(key, at)
}

func (o *overtaken) Iterate(opts engine.IterOptions) engine.Iterator {
	defer o.then()
	before := memory.New()
	it := o.Engine.Iterate(opts)
	defer it.Close()
	for it.Next() {
		_ = before.Commit(engine.Position{}, []engine.Row{it.Row()}) // what is missing is noticed
	}
	return before.Iterate(opts)
}

func TestRunIsWrittenDuringARead(t *testing.T) {
	inner := &overtaken{Engine: memory.New()}
	e := eager(inner)
	inner.then = func() {
		if err := e.flush(); err != nil {
			t.Error(err)
		}
	}
	deleted := func(stamp engine.Stamp) []byte {
		rows := rowsOf(1, "", stamp)
		if err := e.Commit(engine.Position{Stamp: stamp}, rows); err != nil {
			t.Fatal(err)
		}
		return rows[0].Key
	}
	if _, stamp, err := e.Get(deleted(1), 1); stamp != 1 || err != nil {
		t.Errorf("get finds stamp %d; %v", stamp, err)
	}
	it := e.Iterate(engine.IterOptions{Lower: deleted(2), At: 2})
	defer it.Close()
	if !it.Next() || it.Row().Stamp != 2 {
		t.Errorf("an iterator finds stamp %d; %v", it.Row().Stamp, it.Err())
	}
}

// TestReadersMissNothingThatIsBeingWritten: keys are put at odd stamps and deleted at even ones,
// while the backlog is written and synced.
func TestReadersMissNothingThatIsBeingWritten(t *testing.T) {
	const keys, stamps = 10, 2000
	inner, err := badger.Open(t.TempDir(), badger.SmallConfig(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	e := eager(inner)
	t.Cleanup(func() { e.Close() })
	var committed atomic.Uint64
	var all sync.WaitGroup
	t.Cleanup(all.Wait) // the test's context has ended by then
	repeat := func(do func(at engine.Stamp) error) {
		all.Go(func() {
			for t.Context().Err() == nil {
				if err := do(engine.Stamp(committed.Load())); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	for stamp := engine.Stamp(1); stamp <= stamps; stamp++ {
		if err := e.Commit(engine.Position{Stamp: stamp}, rowsOf(keys, []string{"", "v"}[stamp%2], stamp)); err != nil {
			t.Fatal(err)
		}
		if committed.Store(uint64(stamp)); stamp > 1 {
			continue
		}
		repeat(func(engine.Stamp) error { return e.Run(t.Context()) })
		repeat(func(at engine.Stamp) error { return syncs(e, at) })
		repeat(func(at engine.Stamp) error { return hasAll(e, rowsOf(keys, "", at)) })
	}
}

func syncs(e *Engine, at engine.Stamp) error {
	pos, err := e.Sync()
	if err == nil && pos.Stamp < at {
		err = fmt.Errorf("synced %d after a commit at %d", pos.Stamp, at)
	}
	return err
}

// hasAll reads the keys of rows, which are all that there are, at their stamp.
func hasAll(e *Engine, rows []engine.Row) error {
	it := e.Iterate(engine.IterOptions{At: rows[0].Stamp})
	defer it.Close()
	for _, r := range rows {
		if _, stamp, err := e.Get(r.Key, r.Stamp); err != nil || stamp != r.Stamp {
			return fmt.Errorf("get %s@%d finds stamp %d; %v", r.Key, r.Stamp, stamp, err)
		}
		if !it.Next() || it.Row().Stamp != r.Stamp {
			return fmt.Errorf("an iterator finds %s@%d for %s@%d; %v", it.Row().Key, it.Row().Stamp, r.Key, r.Stamp, it.Err())
		}
	}
	return nil
}

// BenchmarkRead is what a full backlog adds to a read of Badger: a key, and a range of ten.
func BenchmarkRead(b *testing.B) {
	inner, err := badger.Open(b.TempDir(), badger.DefaultConfig(), slog.New(slog.DiscardHandler))
	if err != nil {
		b.Fatal(err)
	}
	e := New(inner, nil)
	defer e.Close()
	rows := rowsOf(e.rowsMax, "v", 1)
	err = e.Commit(engine.Position{Stamp: 1}, rows)
	runs := e.rowsMax / e.burstRowsMin
	for n := range runs { // each has keys from all over
		var some []engine.Row
		for i := n; i < len(rows); i += runs {
			some = append(some, engine.Row{Key: rows[i].Key, Stamp: engine.Stamp(2 + n)})
		}
		err = errors.Join(err, e.Commit(engine.Position{Stamp: some[0].Stamp}, some))
	}
	if err != nil {
		b.Fatal(err)
	}
	at := engine.Stamp(2 + runs)
	for name, e := range map[string]engine.Engine{"plain": inner, "behind": e} {
		b.Run("get/"+name, func(b *testing.B) {
			for i := 0; b.Loop(); i++ {
				if _, _, err := e.Get(rows[i*7919%len(rows)].Key, at); err != nil {
					b.Fatal(err)
				}
			}
		})
		b.Run("range/"+name, func(b *testing.B) {
			for i := 0; b.Loop(); i++ {
				from := i * 7919 % (len(rows) - 10)
				it := e.Iterate(engine.IterOptions{Lower: rows[from].Key, Upper: rows[from+10].Key, At: at})
				for it.Next() {
				}
				it.Close()
			}
		})
	}
}
