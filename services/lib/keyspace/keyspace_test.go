package keyspace

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sync"
	"testing"

	"pgregory.net/rapid"
)

// history is the naive keyspace: all keys, at every revision.
type history struct {
	states map[int64]map[string]Item
	now    map[string]Item
	rev    int64
}

func (h *history) commit(rev int64) {
	h.rev = rev
	h.states[rev] = maps.Clone(h.now)
}

// in returns the keys of [lo, hi) at a revision, in order.
func (h *history) in(rev int64, lo string, hi bound) []string {
	var keys []string
	for k := range h.states[rev] {
		if k >= lo && !hi.above(k) {
			keys = append(keys, k)
		}
	}
	slices.Sort(keys)
	return keys
}

func same(a, b Item) bool {
	return string(a.Key) == string(b.Key) && string(a.Value) == string(b.Value) &&
		a.Create == b.Create && a.Mod == b.Mod && a.Version == b.Version && a.Lease == b.Lease
}

// run is a keyspace and a history that must agree.
type run struct {
	k      *Keyspace
	h      history
	filled bool
	start  int64
	pinned int64 // what the engine has
	budget int64
}

func TestModel(t *testing.T) {
	key := rapid.StringMatching(`[a-d]{0,3}`)
	rapid.Check(t, func(rt *rapid.T) {
		r := newRun(rt, key)
		rt.Repeat(map[string]func(*rapid.T){
			"":         r.check,
			"command":  func(rt *rapid.T) { r.command(rt, key) },
			"get":      func(rt *rapid.T) { r.get(rt, key.Draw(rt, "key")) },
			"chunk":    func(rt *rapid.T) { r.chunk(rt, key) },
			"count":    func(rt *rapid.T) { r.count(rt, key) },
			"fill":     r.fillSome,
			"split":    r.split,
			"renew":    r.renew,
			"save":     r.save,
			"commit":   func(rt *rapid.T) { r.pinned = r.h.rev; r.k.Committed(r.pinned) },
			"complete": r.complete,
		})
	})
}

func newRun(rt *rapid.T, key *rapid.Generator[string]) *run {
	r := &run{budget: rapid.SampledFrom([]int64{1 << 40, 1 << 40, 3 * entryBytes, 20 * entryBytes, 60 * entryBytes}).Draw(rt, "budget")}
	borrowed := r.budget * rapid.Int64Range(0, 2).Draw(rt, "thirds") / 3
	r.k = New(Config{BudgetBytes: r.budget - borrowed, BorrowedBytes: borrowed, RecentMax: rapid.IntRange(1, 20).Draw(rt, "recent"), indexBlock: 4})
	r.h = history{states: make(map[int64]map[string]Item), now: make(map[string]Item)}
	r.start = rapid.Int64Range(1, 100).Draw(rt, "start")
	for _, k := range rapid.SliceOfDistinct(key, rapid.ID[string]).Draw(rt, "existing") {
		r.h.now[k] = Item{Key: []byte(k), Value: []byte("old"), Create: r.start, Mod: r.start, Version: 1}
	}
	r.h.commit(r.start)
	r.pinned = r.start
	r.k.Begin().Commit(r.start)
	r.k.Committed(r.start)
	if rapid.Bool().Draw(rt, "restored") {
		left := New(Config{indexBlock: rapid.IntRange(1, 8).Draw(rt, "blocks")})
		left.Begin().Commit(r.start)
		var items []Item
		for _, key := range r.h.in(r.start, "", bound{}) {
			items = append(items, r.h.now[key])
		}
		left.Fill(items, r.start)
		left.Filled(r.start)
		b, ok := left.Blocks(r.start)
		if !ok {
			rt.Fatal("a filled keyspace does not know its blocks")
		}
		r.k.Restore(b)
	}
	return r
}

// save asks for the blocks as they were at a recent revision.
func (r *run) save(rt *rapid.T) {
	at := r.at(rt)
	b, ok := r.k.Blocks(at)
	if !ok {
		if r.filled && at == r.h.rev {
			rt.Fatal("a filled keyspace does not know its blocks")
		}
		return
	}
	for i, first := range b.Firsts {
		to := bound{}
		if i+1 < len(b.Firsts) {
			to = bound{b.Firsts[i+1], true}
		}
		if want := len(r.h.in(at, first, to)); b.Counts[i] != want {
			rt.Fatalf("block %d from %q has %d at %d, want %d", i, first, b.Counts[i], at, want)
		}
	}
}

// command puts and deletes some keys, as apply does.
func (r *run) command(rt *rapid.T, key *rapid.Generator[string]) {
	rev := r.h.rev + 1
	w := r.k.Begin()
	keys := rapid.SliceOfNDistinct(key, 0, 4, rapid.ID[string]).Draw(rt, "keys")
	for _, name := range keys {
		prev := r.h.now[name]
		got, known := w.Get([]byte(name))
		if known && got.Exists() != prev.Exists() || known && prev.Exists() && !same(got, prev) {
			rt.Fatalf("writer reads %q as %+v, want %+v", name, got, prev)
		}
		if !known && rapid.Bool().Draw(rt, "learn") {
			w.Learn(prev)
		}
		if rapid.IntRange(0, 2).Draw(rt, "op") == 0 {
			if prev.Exists() {
				w.Delete([]byte(name), rev)
				delete(r.h.now, name)
			}
			continue
		}
		it := Item{Key: []byte(name), Value: fmt.Appendf(nil, "%d", rev), Create: rev, Mod: rev, Version: prev.Version + 1}
		if prev.Exists() {
			it.Create = prev.Create
		}
		w.Put(it)
		r.h.now[name] = it
	}
	if len(keys) == 0 {
		rev-- // a command that writes no key makes no revision
	}
	w.Commit(rev)
	r.h.commit(rev)
}

func (r *run) get(rt *rapid.T, name string) {
	got, rev, known := r.k.Get([]byte(name))
	want := r.h.now[name]
	if rev != r.h.rev {
		rt.Fatalf("revision %d, want %d", rev, r.h.rev)
	}
	if !known {
		if r.k.Complete() || want.Mod > r.pinned {
			rt.Fatalf("%q is not known (complete %v, changed at %d, the engine at %d)", name, r.k.Complete(), want.Mod, r.pinned)
		}
		return
	}
	if got.Exists() != want.Exists() || want.Exists() && !same(got, want) {
		rt.Fatalf("get %q = %+v, want %+v", name, got, want)
	}
}

func (r *run) at(rt *rapid.T) int64 {
	return rapid.Int64Range(max(r.start-2, r.h.rev-12, 1), r.h.rev+1).Draw(rt, "at")
}

func limits(rt *rapid.T, key *rapid.Generator[string]) (lo, hi []byte) {
	lo = []byte(key.Draw(rt, "lo"))
	if rapid.Bool().Draw(rt, "bounded") {
		hi = []byte(key.Draw(rt, "hi"))
	}
	return lo, hi
}

// chunk reads a range at a revision chunk by chunk, with an engine's help for
// what changed, and expects what was there.
func (r *run) chunk(rt *rapid.T, key *rapid.Generator[string]) {
	lo, hi := limits(rt, key)
	at, n := r.at(rt), rapid.IntRange(1, 7).Draw(rt, "max")
	from := lo
	var got []string
	for {
		items, rev, more, known := r.k.Chunk(from, hi, at, n, nil)
		if !known {
			return
		}
		if rev != at || at < r.start || at > r.h.rev || len(items) > n || more && len(items) == 0 {
			rt.Fatalf("chunk of %d items, at most %d, at %d, want %d", len(items), n, rev, at)
		}
		for _, it := range items {
			past, existed := r.h.states[at][string(it.Key)]
			switch {
			case it.Mod > at: // asked of the engine
				if existed {
					got = append(got, string(it.Key))
				}
			case !it.Exists() || !same(it, past):
				rt.Fatalf("chunk at %d has %+v, want %+v", at, it, past)
			default:
				got = append(got, string(it.Key))
			}
		}
		if !more {
			break
		}
		from = append(slices.Clone(items[len(items)-1].Key), 0)
	}
	if want := r.h.in(at, string(lo), upper(hi)); !slices.Equal(got, want) {
		rt.Fatalf("chunks of %q..%q at %d (now %d)\n got %q\nwant %q", lo, hi, at, r.h.rev, got, want)
	}
}

func (r *run) count(rt *rapid.T, key *rapid.Generator[string]) {
	lo, hi := limits(rt, key)
	at := r.at(rt)
	c := r.k.Count(lo, hi, at)
	if c.Revision != at {
		rt.Fatalf("counted at %d, want %d", c.Revision, at)
	}
	if c.To != nil && string(c.From) == string(c.To) {
		if r.k.Complete() && at == r.h.rev && (hi == nil || string(lo) < string(hi)) {
			rt.Fatalf("the present is not known to a complete keyspace")
		}
		if c.N != 0 || string(c.From) != string(lo) {
			rt.Fatalf("%d keys in [%q, %q)", c.N, c.From, c.To)
		}
		return
	}
	if string(c.From) < string(lo) || hi != nil && (c.To == nil || string(c.To) > string(hi)) {
		rt.Fatalf("counted [%q, %q) of [%q, %q)", c.From, c.To, lo, hi)
	}
	if want := r.h.in(at, string(c.From), upper(c.To)); int(c.N) != len(want) {
		rt.Fatalf("count of %q..%q at %d = %d, want %d", c.From, c.To, at, c.N, len(want))
	}
}

// fillSome fills with what there was at a recent revision.
func (r *run) fillSome(rt *rapid.T) {
	if r.filled {
		return
	}
	at := rapid.Int64Range(max(r.start, r.h.rev-3), r.h.rev).Draw(rt, "at")
	rest := r.h.in(at, string(r.k.Cursor()), bound{})
	n := min(len(rest), rapid.IntRange(0, 8).Draw(rt, "n"))
	items := make([]Item, n)
	for i, key := range rest[:n] {
		items[i] = r.h.states[at][key]
	}
	taken := r.k.Fill(items, at)
	if taken && n == len(rest) {
		taken = r.k.Filled(at)
		r.filled = taken
	}
	if !taken && at == r.h.rev {
		rt.Fatal("refused what there is now")
	}
}

func (r *run) renew(*rapid.T) {
	r.k.Renew()
	r.filled = r.k.Settled()
}

// split cuts a block that is too long, as the engine's keys say.
func (r *run) split(rt *rapid.T) {
	lo, hi, ok := r.k.Overfull()
	if !ok {
		return
	}
	at := rapid.Int64Range(max(r.start, r.h.rev-3), r.h.rev).Draw(rt, "at")
	keys := r.h.in(at, string(lo), upper(hi))
	keys = keys[:rapid.IntRange(0, len(keys)).Draw(rt, "keys")]
	view := make([][]byte, len(keys))
	for i := range keys {
		view[i] = []byte(keys[i])
	}
	r.k.Split(lo, view, at)
}

// complete: within the budget, a filled keyspace is.
func (r *run) complete(rt *rapid.T) {
	if r.filled && r.budget > 1<<30 && !r.k.Complete() {
		rt.Fatal("filled and within the budget, but not complete")
	}
}

// check holds the invariants of the structure, and the budget.
func (r *run) check(rt *rapid.T) {
	s := &r.k.mu.state
	var bytes, pinned int64
	entries, holders := 0, make(map[id]uint32)
	for i := range s.recent.ring.Len() {
		holders[s.recent.ring.At(i).entry]++
	}
	for i := id(1); i <= s.items.last; i++ {
		e := s.items.at(i)
		if e.id == 0 {
			continue // free
		}
		if s.items.find(s.items.key(e)) == e {
			holders[i]++
		}
		if e.holders != holders[i] || e.holders == 0 {
			rt.Fatalf("%q counts %d of %d holders", s.items.key(e), e.holders, holders[i])
		}
		if s.items.find(s.items.key(e)) != e {
			continue // only recent changes hold it
		}
		entries++
		bytes += s.cost(e)
		if e.mod > r.pinned {
			pinned += s.cost(e)
		}
	}
	if bytes != s.bytes {
		rt.Fatalf("%d bytes, counted %d", bytes, s.bytes)
	}
	if s.bytes > r.budget+pinned {
		rt.Fatalf("%d bytes, %d of them pinned, with a budget of %d", s.bytes, pinned, r.budget)
	}
	if s.partial() {
		if s.evictable.Len() != entries {
			rt.Fatalf("%d of %d entries can be evicted", s.evictable.Len(), entries)
		}
		r.checkIndex(rt, s.index)
		return
	}
	if s.saved != nil {
		r.checkIndex(rt, s.saved)
	}
	if err := s.order.valid(entries); err != nil {
		rt.Fatal(err)
	}
}

// checkIndex: the blocks count what there is now, as far as the fill has come.
func (r *run) checkIndex(rt *rapid.T, x *index) {
	end := bound{r.k.mu.cursor, !r.k.mu.filled && r.k.mu.saved == nil}
	for b, first := range x.firsts {
		to := end
		if b+1 < len(x.firsts) {
			to = bound{x.firsts[b+1], true}
		}
		if want := len(r.h.in(r.h.rev, first, to)); x.counts[b] != want || x.sums.before(b+1)-x.sums.before(b) != want {
			rt.Fatalf("block %d from %q counts %d (sum %d), want %d", b, first, x.counts[b], x.sums.before(b+1)-x.sums.before(b), want)
		}
	}
}

// TestFillKeepsWhatReadersMayAsk deletes a key twice during a fill, with room
// to remember only the second time.
func TestFillKeepsWhatReadersMayAsk(t *testing.T) {
	k := New(Config{RecentMax: 2})
	put := func(key string, rev int64) {
		w := k.Begin()
		w.Put(Item{Key: []byte(key), Create: rev, Mod: rev, Version: 1})
		w.Commit(rev)
	}
	remove := func(key string, rev int64) {
		w := k.Begin()
		w.Delete([]byte(key), rev)
		w.Commit(rev)
	}
	put("a", 1)
	remove("a", 2)
	put("b", 3)
	put("c", 4) // forgets the delete of 2, but not that the key is gone
	put("a", 5)
	remove("a", 6)
	k.Filled(6)
	items, _, _, known := k.Chunk(nil, nil, 5, 10, nil)
	if !known || len(items) != 3 || items[0].Exists() || items[0].Mod != 6 {
		t.Fatalf("chunk at 5 after the delete at 6: %+v, known %v", items, known)
	}
}

// TestOrderModel lets keys come, go and be forgotten, singly and in runs of several blocks.
func TestOrderModel(t *testing.T) {
	const keys = 8 * blockMax
	name := func(i int) string { return fmt.Sprintf("%05d", i) }
	number := rapid.IntRange(0, keys)
	rapid.Check(t, func(rt *rapid.T) {
		o := &order{entries: newTable()}
		var model [keys]fate
		for range 12 {
			to := rapid.SampledFrom([]fate{unknown, went, lives}).Draw(rt, "fate")
			from, stride := number.Draw(rt, "from"), rapid.SampledFrom([]int{1, 2, 997, keys - 1}).Draw(rt, "stride")
			for n := range keys - number.Draw(rt, "spared") {
				i := (from + n*stride) % keys
				model[i] = to
				o.become(name(i), to)
			}
			lo, hi := number.Draw(rt, "lo"), keys-number.Draw(rt, "beyond")
			want, entries := map[bool][]string{}, 0
			for i, f := range model {
				if f == unknown {
					continue
				}
				if entries++; lo <= i && i < hi {
					if want[true] = append(want[true], name(i)); f == lives {
						want[false] = append(want[false], name(i))
					}
				}
			}
			if err := o.valid(entries); err != nil {
				rt.Fatal(err)
			}
			if got := o.count(name(lo), bound{name(hi), true}); got != len(want[false]) {
				rt.Fatalf("count %d, want %d", got, len(want[false]))
			}
			if x, want := newIndex(blockMax, o, false, name(hi)), o.rank(name(hi)); x.sums.before(len(x.counts)) != want {
				rt.Fatalf("an index of %v, want %d in all", x.counts, want)
			}
			for _, gone := range []bool{false, true} {
				var got []string
				for e := range o.ascend(name(lo), bound{name(hi), true}, gone) {
					got = append(got, o.entries.key(e))
				}
				if !slices.Equal(got, want[gone]) {
					rt.Fatalf("with those that went, %v: %v, want %v", gone, got, want[gone])
				}
			}
		}
	})
}

type fate int

const (
	unknown fate = iota
	went
	lives
)

func (o *order) become(key string, f fate) {
	var version int64
	if f == lives {
		version = 1
	}
	e := o.entries.find(key)
	if e == nil {
		e = o.entries.add([]byte(key))
		e.version = version
		o.insert(e)
	}
	if e.version != version {
		e.version = version
		o.flip(e)
	}
	if f == unknown {
		o.remove(e)
		o.entries.remove(e)
	}
}

// TestOrderSplitsAndMerges drives the order through many blocks and back.
func TestOrderSplitsAndMerges(t *testing.T) {
	o := &order{entries: newTable()}
	const n, left = 20_000, 200
	for i := range n {
		o.become(fmt.Sprintf("%08d", i*7919%n), lives)
	}
	if err := o.valid(n); err != nil {
		t.Fatal(err)
	}
	for i := range n - left {
		o.become(fmt.Sprintf("%08d", i*7919%n), unknown)
	}
	if err := o.valid(left); err != nil || len(o.blocks) > 3 {
		t.Fatalf("%d blocks for %d entries, %v", len(o.blocks), left, err)
	}
}

// valid checks the invariants of an order of so many entries.
func (o *order) valid(entries int) error {
	n, alive, last := 0, 0, ""
	for b, block := range o.blocks {
		if len(block.slots) == 0 || len(block.slots) > blockMax || o.firsts[b] != o.key(block.slots[0]) {
			return fmt.Errorf("block %d of %d entries, first %q", b, len(block.slots), o.firsts[b])
		}
		if alive += block.living; block.living != living(block.slots) || o.sums.before(b+1) != alive {
			return fmt.Errorf("block %d counts %d of %d, its sum %d of %d", b, block.living, living(block.slots), o.sums.before(b+1), alive)
		}
		for _, s := range block.slots {
			e := o.entries.at(s.id())
			if n > 0 && o.key(s) <= last || slotOf(e) != s {
				return fmt.Errorf("%q of version %d in slot %b after %q", o.key(s), e.version, s, last)
			}
			last = o.key(s)
			n++
		}
	}
	if n != entries {
		return fmt.Errorf("%d entries, want %d", n, entries)
	}
	return nil
}

func TestKeysWithTheSameHash(t *testing.T) {
	entries := newTable()
	var twins []string
	for i, seen := 0, make(map[uint32]string); twins == nil; i++ { // about 80,000 times
		key := fmt.Sprint(i)
		if other, ok := seen[entries.hash(key)]; ok {
			twins = []string{other, key}
		}
		seen[entries.hash(key)] = key
	}
	for first := range twins {
		added := []*entry{entries.add([]byte(twins[0])), entries.add([]byte(twins[1]))}
		for _, i := range []int{first, 1 - first} {
			entries.remove(added[i])
			if added[i] = nil; entries.find(twins[0]) != added[0] || entries.find(twins[1]) != added[1] {
				t.Fatalf("%q are mixed up after %q went", twins, twins[i])
			}
		}
	}
	if len(entries.heads) != 0 || entries.last != 2 {
		t.Errorf("%d hashes are left, and %d entries were used for two keys", len(entries.heads), entries.last)
	}
}

func TestReadersSeeWholeCommands(t *testing.T) {
	readDuringWrites(t, New(Config{}))
	readDuringWrites(t, New(Config{ValueCacheBytes: 1 << 10}))
}

// readDuringWrites changes keys in pairs, and checks that concurrent readers never see half of a pair.
func readDuringWrites(t *testing.T, k *Keyspace) {
	k.Begin().Commit(1)
	k.Filled(1)
	const commands, pairs = 3000, 8
	done := make(chan struct{})
	var wg sync.WaitGroup
	for range 4 {
		wg.Add(1)
		go func() {
			defer wg.Done()
			for {
				select {
				case <-done:
					return
				default:
				}
				items, rev, _, known := k.Chunk([]byte("a"), []byte("z"), 0, 2*pairs, nil)
				n := k.Count([]byte("a"), []byte("z"), rev).N
				if !known || len(items)%2 != 0 || n != int64(len(items)) {
					t.Errorf("at %d: %d items, counted %d, known %v", rev, len(items), n, known)
					return
				}
				for i := 0; i < len(items); i += 2 {
					if items[i].Mod != items[i+1].Mod || items[i].Mod > rev {
						t.Errorf("at %d: %q at %d beside %q at %d", rev, items[i].Key, items[i].Mod, items[i+1].Key, items[i+1].Mod)
						return
					}
				}
			}
		}()
	}
	for rev := int64(2); rev < commands; rev++ {
		w := k.Begin()
		for _, side := range []string{"-1", "-2"} {
			key := []byte(fmt.Sprint("k", rev*31%pairs, side))
			if it, _ := w.Get(key); it.Exists() && rev%3 == 0 {
				w.Delete(key, rev)
				continue
			}
			w.Put(Item{Key: key, Value: key, Create: rev, Mod: rev, Version: 1})
		}
		w.Commit(rev)
	}
	close(done)
	wg.Wait()
}

// TestBudgetIsMemory: what the keyspace says it takes is what it takes, also of
// keys whose first values were large, and of many that came and went.
func TestBudgetIsMemory(t *testing.T) {
	const keys, large, small = 4000, 16 << 10, 16
	k := New(Config{})
	put := func(i int, rev int64, size int) {
		encoded := append(fmt.Appendf(nil, "key-%08d", i), make([]byte, size)...) // as rows are: key and value in one
		w := k.Begin()
		w.Put(Item{Key: encoded[:12], Value: encoded[12:], Create: 1, Mod: rev, Version: rev})
		w.Commit(rev)
	}
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := heap()
	for rev, size := range []int{large, small} {
		for i := range keys {
			put(i, int64(rev)+1, size)
		}
	}
	if took := heap() - before; took > 2*k.Bytes()+1<<20 {
		t.Errorf("%d bytes of memory, said to be %d", took, k.Bytes())
	}
	runtime.KeepAlive(k)
}

// TestLargeCommandsKeepTheBudget: keys that were not in memory are deleted, far more with each
// command than one look for something to evict gets rid of.
func TestLargeCommandsKeepTheBudget(t *testing.T) {
	const budget, keys = 100 * entryBytes, 10 * evictTries
	k := New(Config{BudgetBytes: budget})
	for revision := int64(1); revision <= 10; revision++ {
		w := k.Begin()
		for i := range keys {
			w.Delete(fmt.Appendf(nil, "%d/%d", revision, i), revision)
		}
		w.Commit(revision)
		if k.Committed(revision); k.Bytes() > budget {
			t.Fatalf("%d bytes after revision %d, with a budget of %d", k.Bytes(), revision, budget)
		}
	}
}
