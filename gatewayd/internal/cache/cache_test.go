package cache

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store"
)

var errBroken = errors.New("the scan broke off")

// checkSegments fails unless the segments are disjoint, hold only their own keys, and are counted correctly.
func checkSegments(t failer, c *Cache) {
	all, bytes := c.mu.segments, int64(0)
	var before *segment
	for _, g := range all.byKey.Values() {
		if g.Empty() || len(inSpan(g.items, g.Span)) != len(g.items) || (before != nil && before.EndsAfter(g.Lo)) {
			t.Fatalf("the segment %q after %v has %v", g.Span, before, g.items)
		}
		before, bytes = g, bytes+g.cost()
	}
	if bytes != all.bytes || all.reserved != 0 || c.mu.loads != 0 || all.byUse.Len() != all.byKey.Len() || c.Stats().Bytes > c.config.Bytes {
		t.Fatalf("%d segments have %d bytes; %d are queued; %+v", all.byKey.Len(), bytes, all.byUse.Len(), c.Stats())
	}
}

// Whatever the cache returns is what a store returns at the revision of the response.
func TestAnswersAreAStores(t *testing.T) {
	key := rapid.SampledFrom([]string{"a", "a\x00", "b", "ba", "c", "c0030", "c0064", "c01", "d", "e"})
	rapid.Check(t, func(t *rapid.T) {
		m := newModel()
		m.smallBytes = rapid.SampledFrom([]int{0, 100, 1 << 20}).Draw(t, "small")
		m.fill("c", rapid.SampledFrom([]int{0, 3, segmentKeysMax - 1, 150}).Draw(t, "keys"))
		c := m.open(Config{
			Bytes:    rapid.SampledFrom([]int64{1 << 20, 30_000, 6000, 600}).Draw(t, "budget"),
			Prefixes: rapid.SliceOfN(key, 0, 2).Draw(t, "prefixes"),
			Preload:  rapid.Bool().Draw(t, "preload"),
		})
		write := func(*rapid.T) { m.write(key.Draw(t, "key"), rapid.Bool().Draw(t, "delete")) }
		m.between = func() error {
			write(t)
			if rapid.IntRange(0, 19).Draw(t, "breaks") == 0 {
				return errBroken
			}
			return m.tell(c)
		}
		request := func() *etcdserverpb.RangeRequest {
			r := get(key.Draw(t, "from"))
			r.RangeEnd = []byte(rapid.SampledFrom([]string{"", "", "\x00", "a\x00\x00", "c", "c0100", "f"}).Draw(t, "end"))
			return r
		}
		var inFlight []response
		t.Repeat(map[string]func(*rapid.T){
			"": func(t *rapid.T) { checkSegments(t, c) },
			"begin gets": func(t *rapid.T) {
				r := get(key.Draw(t, "key"))
				r.MinModRevision = rapid.SampledFrom([]int64{0, 0, m.revision()}).Draw(t, "filter")
				for range 2 { // the second miss can add the key
					inFlight = append(inFlight, m.respond(r))
				}
			},
			"end gets": func(t *rapid.T) {
				for _, read := range inFlight {
					read.report(c)
					m.hits(t, c, get(string(read.request.Key)))
				}
				inFlight = nil
			},
			"write": write,
			"tell":  func(t *rapid.T) { m.apply(t, c, key.Draw(t, "key"), rapid.Bool().Draw(t, "delete")) },
			"reset": func(t *rapid.T) {
				if rapid.IntRange(0, 3).Draw(t, "happens") == 0 {
					m.reset(c, rapid.IntRange(m.told, len(m.news)).Draw(t, "missed"))
				}
			},
			"preload": func(t *rapid.T) { _ = c.preload(t.Context()) }, // it may fail at any point
			"load": func(t *rapid.T) {
				r := request()
				s := kv.SpanOf(r.Key, r.RangeEnd)
				if !s.Empty() {
					size := rapid.SampledFrom([]int64{0, 1, 5000}).Draw(t, "size")
					_ = c.loadMissed(t.Context(), &load{Span: s, since: never, size: size, budget: 4 * smallLoadBytes}) // it may fail at any point
				}
			},
			"queued loads": func(t *rapid.T) { runLoads(t.Context(), c) },
			"read": func(t *rapid.T) {
				for range 5 {
					r := request()
					r.Limit, r.CountOnly, r.KeysOnly = rapid.Int64Range(0, 3).Draw(t, "limit"), rapid.Bool().Draw(t, "count"), rapid.Bool().Draw(t, "keys only")
					r.Revision = max(0, m.revision()-rapid.SampledFrom([]int64{m.revision(), 0, 1, 2, 5}).Draw(t, "back"))
					r.SortOrder = etcdserverpb.RangeRequest_SortOrder(rapid.Int32Range(0, 2).Draw(t, "order"))
					m.hits(t, c, r)
				}
			},
		})
	})
}

// A cache that left everything to the stores would be correct too.
func TestWhatIsAnsweredFromMemory(t *testing.T) {
	m := newModel()
	m.fill("a/", 1000)
	c := m.preloaded(t, Config{Bytes: 1 << 20, Prefixes: []string{"a/", "c/"}})
	past := m.revision()
	for i := range 90 {
		m.apply(t, c, fmt.Sprintf("a/%04d", 970+i%60), i%4 == 0)
	}
	type request = etcdserverpb.RangeRequest
	check := func(want bool, r *request) {
		t.Helper()
		for range 3 {
			runLoads(t.Context(), c)
			if m.hits(t, c, r) != want {
				t.Fatalf("%v is served: %t", r, !want)
			}
		}
	}
	from, to := []byte("a/"), []byte("a0")
	for _, revision := range []int64{0, past, past + 40} {
		check(true, &request{Key: from, RangeEnd: to, Revision: revision})
		check(true, &request{Key: from, RangeEnd: to, Revision: revision, Limit: 500, KeysOnly: true})
		check(true, &request{Key: from, RangeEnd: to, Revision: revision, CountOnly: true})
		for _, key := range []string{"a/0001", "a/0970", "a/0971", "a/1001", "c/never"} {
			check(true, &request{Key: []byte(key), Revision: revision})
		}
	}
	check(false, get("b/1"))
	check(false, &request{Key: from, RangeEnd: []byte("c0")})
	check(false, &request{Key: from, RangeEnd: to, Revision: past - 1})
	check(false, &request{Key: from, Revision: m.revision() + 1})
	c.Compacted(past + 1)
	check(false, &request{Key: from, Revision: past})
	check(true, &request{Key: from, Revision: past + 1})
}

func opsOf(ranges ...*etcdserverpb.RangeRequest) (ops []*etcdserverpb.RequestOp) {
	for _, r := range ranges {
		ops = append(ops, &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestRange{RequestRange: r}})
	}
	return ops
}

func TestTransactionLoadsAllItsKeysAtOnce(t *testing.T) {
	m := newModel()
	c := m.open(Config{Bytes: 1 << 30})
	txn := &etcdserverpb.TxnRequest{Success: opsOf(get("a"), get("b"), list("c/"), get("d"))}
	for call := range 3 {
		a, err := c.Txn(t.Context(), txn, true, store.Floor{}, 1<<20)
		if (a != nil) != (call == 2) || err != nil {
			t.Errorf("call %d returned %v, %v", call, a, err)
		}
		c.MissedTxn(txn, 100)
		runLoads(t.Context(), c)
	}
}

func TestExpensiveTransactionsAreLeftToAStore(t *testing.T) {
	m := newModel()
	m.padding = strings.Repeat("v", 100<<10)
	m.fill("a/", 10)
	c, byValue := m.preloaded(t, Config{Bytes: 1 << 30}), list("a/")
	byValue.SortTarget, byValue.Limit, byValue.KeysOnly = etcdserverpb.RangeRequest_VALUE, 1, true
	for name, r := range map[string]*etcdserverpb.RangeRequest{"bytes": list("a/"), "comparisons": byValue} {
		for ranges, want := range map[int]bool{2: true, 100: false} {
			txn := &etcdserverpb.TxnRequest{Success: slices.Repeat(opsOf(r), ranges)}
			a, err := c.Txn(t.Context(), txn, true, store.Floor{}, 8<<20)
			if (a != nil) != want || err != nil {
				t.Errorf("%s of %d ranges: served %t, %v", name, ranges, a != nil, err)
			}
		}
	}
}

func TestLargeDeleteDropsOnlyItsKeys(t *testing.T) {
	m, c := crowded()
	m.warm(t, c, list("p10/"))
	m.warm(t, c, list("p20/"))
	omitted := &buspb.KeySummary{Length: 3, Prefixes: [][]byte{[]byte("p10")}}
	err := c.Accept(&buspb.Batch{Revision: m.revision(), Pull: true, Omitted: omitted})
	if err != nil || m.hits(t, c, list("p10/")) || !m.hits(t, c, list("p20/")) {
		t.Errorf("%v; %+v", err, c.Stats())
	}
}

func TestQueueLeavesNoSegments(t *testing.T) {
	m := newModel()
	c := m.preloaded(t, Config{Bytes: 1 << 20})
	const length = 2 * segmentKeysMax
	for i := range 10 * length {
		m.apply(t, c, fmt.Sprintf("%05d", length+i), false)
		m.apply(t, c, fmt.Sprintf("%05d", i), true)
	}
	count := c.mu.segments.byKey.Len()
	if count > 6 || !c.Stats().Complete {
		t.Errorf("%d segments; %+v", count, c.Stats())
	}
}

// One get must not cost a walk over all of a large ring.
func TestFarPastIsLeftToAStore(t *testing.T) {
	m := newModel()
	c := m.preloaded(t, Config{Bytes: 1 << 30})
	for range walkKeysMax {
		m.apply(t, c, "busy", false)
	}
	for revision, want := range map[int64]bool{1: false, 2: true} {
		if m.hits(t, c, &etcdserverpb.RangeRequest{Key: []byte("absent"), Revision: revision}) != want {
			t.Errorf("revision %d is served: %t", revision, !want)
		}
	}
}

func TestNoAnswerWithoutPermission(t *testing.T) {
	m := newModel()
	c := m.open(Config{Bytes: 1 << 20})
	m.warm(t, c, list("a"))
	err := c.Accept(&buspb.Batch{Revision: 1, AuthRevision: 7})
	if err != nil {
		t.Fatal(err)
	}
	for known, want := range map[bool]error{true: errors.New("denied"), false: nil} {
		c.MayRead = func(_ context.Context, version uint64, key, _ []byte) (bool, error) {
			if version != 7 {
				t.Errorf("the permission is checked as of version %d", version)
			}
			if string(key) == "a1" {
				return true, nil
			}
			return known, want
		}
		got, err := c.Range(t.Context(), list("a"), store.Floor{}, 0)
		if got != nil || !errors.Is(err, want) {
			t.Errorf("users known %t: %v, %v", known, got, err)
		}
		txn := &etcdserverpb.TxnRequest{Compare: []*etcdserverpb.Compare{{Key: []byte("a1")}}, Failure: opsOf(get("a2"))}
		got, err = c.Txn(t.Context(), txn, true, store.Floor{}, 1<<20)
		if got != nil || !errors.Is(err, want) {
			t.Errorf("users known %t, in the branch that is not chosen: %v, %v", known, got, err)
		}
	}
}

// The race detector checks this test.
func TestReadsBesideNews(t *testing.T) {
	m := newModel()
	c := m.open(Config{Bytes: 1 << 20})
	for i := range 2000 {
		m.write(fmt.Sprint(i%7), i%11 == 0)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running, readers sync.WaitGroup
	running.Go(func() { _ = c.Run(ctx) }) // it returns ctx's error
	for range 4 {
		readers.Go(func() {
			for hit := false; !hit || c.Stats().Revision < m.revision(); runtime.Gosched() {
				m.hits(t, c, get(fmt.Sprint(c.Stats().Revision%7)))
				hit = m.hits(t, c, &etcdserverpb.RangeRequest{Key: []byte("0"), RangeEnd: []byte{0}})
			}
		})
	}
	for range m.news {
		err := m.tell(c)
		if err != nil {
			t.Error(err)
		}
	}
	readers.Wait()
	cancel()
	running.Wait()
}

func TestNothingIsAnsweredBelowItsFloor(t *testing.T) {
	c := newModel().preloaded(t, Config{Bytes: 1 << 20})
	err := c.Accept(&buspb.Batch{At: logid.ID{Epoch: 1, Index: 90, Term: 5, Leadership: 55}.Proto(), Revision: 1})
	if err != nil {
		t.Fatal(err)
	}
	for floor, want := range map[store.Floor]bool{
		{Epoch: 1, Index: 80, Term: 5, Leadership: 55, Revision: 1}: true,
		{Epoch: 1, Index: 80, Term: 5, Leadership: 56}:              false,
		{Epoch: 1, Index: 80, Term: 4, Leadership: 44}:              false,
		{Epoch: 1, Index: 91}:                                       false,
		{Epoch: 2, Index: 1}:                                        false,
		{Revision: 2}:                                               false,
	} {
		got, err := c.Range(t.Context(), get("a"), floor, 0)
		if (got != nil) != want || err != nil {
			t.Errorf("%+v: %v, %v", floor, got, err)
		}
	}
}

func TestAllKeysReturnWhenTheyFitAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel()
		c := m.open(Config{Bytes: 32 << 10, Preload: true})
		go func() { _ = c.Run(t.Context()) }() // it returns ctx's error
		synctest.Wait()
		for i := range 400 {
			m.apply(t, c, fmt.Sprint(i), false)
		}
		s := c.Stats()
		if s.Complete || !s.Ready {
			t.Fatalf("beyond the capacity: %+v", s)
		}
		for i := 10; i < 400; i++ {
			m.apply(t, c, fmt.Sprint(i), true)
		}
		time.Sleep(preloadEvery)
		synctest.Wait()
		if !m.hits(t, c, &etcdserverpb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}) || !c.Stats().Complete {
			t.Errorf("%+v", c.Stats())
		}
	})
}

func TestAlmostFullCacheReloadsDroppedKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := crowded()
		c := m.open(Config{Bytes: 64 << 20, Preload: true})
		go func() { _ = c.Run(t.Context()) }() // it returns ctx's error
		synctest.Wait()
		c.mu.Lock()
		c.mu.segments.capacity = c.mu.segments.bytes * 21 / 20
		c.mu.Unlock()
		omitted := &buspb.KeySummary{Length: 3, Prefixes: [][]byte{[]byte("p10")}}
		err := c.Accept(&buspb.Batch{Revision: m.revision(), Pull: true, Omitted: omitted})
		synctest.Wait()
		if err != nil || !c.Stats().Complete {
			t.Errorf("%v; %+v", err, c.Stats())
		}
	})
}
