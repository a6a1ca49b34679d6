package cache

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
)

const protectedTime = time.Duration(protectedMin) * tick

// crowded returns a cache that has room for about 1,000 of the model's 10,000 keys.
func crowded() (*model, *Cache) {
	m := newModel()
	m.padding = strings.Repeat("v", 300)
	for i := range 100 {
		m.fill(fmt.Sprintf("p%02d/", i), 100)
	}
	return m, m.open(Config{Bytes: 640 << 10})
}

// warm reads a range until it is loaded.
func (m *model) warm(t *testing.T, c *Cache, r *etcdserverpb.RangeRequest) (cached bool) {
	m.hits(t, c, r)
	m.hits(t, c, r)
	runLoads(t.Context(), c)
	return m.hits(t, c, r)
}

func TestScansDoNotEvictTheHotKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, c := crowded()
		hot := []*etcdserverpb.RangeRequest{list("p10/"), list("p11/"), list("p12/"), get("p50/0001"), get("absent")}
		for _, r := range hot {
			m.warm(t, c, r)
		}
		time.Sleep(protectedTime / 2)
		reads := m.reads.Load()
		for i := range 100 {
			m.hits(t, c, list(fmt.Sprintf("p%02d/", i)))
			runLoads(t.Context(), c)
		}
		if m.reads.Load() != reads {
			t.Error("one scan has caused a load")
		}
		for _, prefix := range []string{"p", "p7"} { // the second one fits, but only without the hot keys
			if m.warm(t, c, list(prefix)) {
				t.Errorf("the scan of %s is cached", prefix)
			}
		}
		for _, r := range hot {
			if !m.hits(t, c, r) {
				t.Errorf("%v was evicted", r)
			}
		}
	})
}

func TestUnusedKeysGiveWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, c := crowded()
		m.warm(t, c, list("p10/"))
		for i := 20; i < 50; i++ {
			time.Sleep(protectedTime / 2)
			if !m.hits(t, c, list("p10/")) || !m.warm(t, c, list(fmt.Sprint("p", i, "/"))) {
				t.Fatalf("after %d prefixes, a range that clients read is not cached", i)
			}
		}
		if m.hits(t, c, list("p20/")) {
			t.Error("the oldest range is still cached")
		}
	})
}

// The cache begins with all keys. The hot keys then share their segments with keys that nobody reads.
func TestHotKeysOutlastTheGrowthOfTheData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel()
		m.padding = strings.Repeat("v", 1000)
		c, missed := m.preloaded(t, Config{Bytes: 200 << 10}), 0
		const writes, hotKeys = 1500, 30
		for i := range writes {
			time.Sleep(100 * time.Millisecond)
			m.apply(t, c, fmt.Sprintf("%04d", i*7%writes), false)
			if !m.hits(t, c, get(fmt.Sprintf("%04d", i%hotKeys*50))) {
				missed++
			}
			runLoads(t.Context(), c)
		}
		checkSegments(t, c)
		if missed > 4*hotKeys || c.Stats().Complete {
			t.Errorf("%d of %d reads have missed; %+v", missed, writes, c.Stats())
		}
	})
}

// The keys are more than the cache remembers as missed.
func TestKeysThatAreReadInTurnsAreCached(t *testing.T) {
	m := newModel()
	c := m.open(Config{Bytes: 640 << 10})
	const keys, passes = 800, 4
	missed := 0
	for range passes {
		missed = 0
		for i := range keys {
			if !m.hits(t, c, get(fmt.Sprint("absent", i))) {
				missed++
			}
			runLoads(t.Context(), c)
		}
	}
	if missed > keys/20 {
		t.Errorf("%d of %d reads still miss", missed, keys)
	}
}

func TestGetsKeepAListedRange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, c := crowded()
		m.warm(t, c, list("p10/"))
		for i := 20; i < 40; i++ {
			time.Sleep(protectedTime / 2)
			if !m.hits(t, c, get("p10/0001")) {
				t.Fatal("the key was evicted")
			}
			m.warm(t, c, list(fmt.Sprint("p", i, "/")))
		}
	})
}

func TestCountsKeepNoRange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, c := crowded()
		count := &etcdserverpb.RangeRequest{Key: []byte("p10/"), RangeEnd: []byte("p18/"), CountOnly: true}
		m.warm(t, c, &etcdserverpb.RangeRequest{Key: count.Key, RangeEnd: count.RangeEnd})
		if !m.hits(t, c, count) {
			t.Fatal("the count is not cached")
		}
		time.Sleep(2 * protectedTime)
		m.hits(t, c, count)
		if !m.warm(t, c, &etcdserverpb.RangeRequest{Key: []byte("p50/"), RangeEnd: []byte("p55/")}) {
			t.Error("the counted keys keep a list out")
		}
	})
}

func TestListReplacesItsCachedKeys(t *testing.T) {
	m, c := crowded()
	for i := range 700 {
		key := fmt.Sprintf("p%02d/%04d", 10+i/100, i%100)
		items := []keyspace.Item{{Key: []byte(key), Value: []byte(m.padding)}}
		c.mu.segments.add(kv.SpanOf([]byte(key), nil), items, c.now())
	}
	if !m.warm(t, c, &etcdserverpb.RangeRequest{Key: []byte("p10/"), RangeEnd: []byte("p18/")}) {
		t.Errorf("the list is not cached: %+v", c.Stats())
	}
}

// listInPages reads a prefix as Kubernetes does, and reports whether the cache has served all pages.
func (m *model) listInPages(t failer, c *Cache, prefix string, limit int64) (cached bool) {
	r := list(prefix)
	r.Limit = limit
	for cached = true; ; r.Revision = m.revision() {
		cached = m.hits(t, c, r) && cached
		runLoads(t.Context(), c)
		page := m.answer(r, m.revision())
		if !page.More {
			return cached
		}
		r.Key = fmt.Appendf(nil, "%s\x00", page.Kvs[limit-1].Key)
	}
}

func TestPagesRevealTheSizeOfAList(t *testing.T) {
	m, c := crowded()
	for pass, want := range []bool{false, false, true} {
		if m.listInPages(t, c, "p10/", 7) != want {
			t.Errorf("pass %d is cached: %t", pass, !want)
		}
	}
}

// The first keys of each range are small, and the hot keys have lost their protection whenever the range is read.
func TestRangeWithoutRoomEvictsNothing(t *testing.T) {
	for name, keys := range map[string]int{"beyond the capacity": 110, "beside the protected keys": 85} {
		synctest.Test(t, func(t *testing.T) {
			m, c := crowded()
			m.padding = strings.Repeat("v", 5000)
			m.fill("q/", keys)
			m.padding = ""
			m.fill("q/", 10)
			m.reset(c, len(m.news))
			m.warm(t, c, list("p10/"))
			m.warm(t, c, list("p11/"))
			m.warm(t, c, list("p12/"))
			count := list("q/")
			count.CountOnly = true
			for _, read := range []func(){
				func() { m.warm(t, c, count) },
				func() { m.warm(t, c, list("q/")) },
				func() { m.listInPages(t, c, "q/", 10); m.listInPages(t, c, "q/", 10) },
			} {
				time.Sleep(2 * time.Minute)
				m.hits(t, c, list("p11/"))
				m.hits(t, c, list("p12/"))
				loaded := m.sent.Load() - m.uncached.Load()
				read()
				loaded = m.sent.Load() - m.uncached.Load() - loaded
				if !m.hits(t, c, list("p10/")) || loaded > 100 {
					t.Fatalf("%s: loads have read %d bytes; %+v", name, loaded, c.Stats())
				}
			}
		})
	}
}

func TestLongKeysCauseNoLoad(t *testing.T) {
	m, c := crowded()
	if m.warm(t, c, get(strings.Repeat("k", boundsBytesMax))) || m.reads.Load() != 0 {
		t.Error("the key was loaded")
	}
}
