package cache

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/services/store"
)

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
	for range 40 { // another span may be in the way of the first miss
		_, _ = c.Range(t.Context(), r, store.Floor{}, 1) // the last read checks the result
	}
	runLoads(t.Context(), c)
	return m.hits(t, c, r)
}

func TestScansDoNotEvictTheHotKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, c := crowded()
		if !errors.Is(c.preload(t.Context()), errNoRoom) || c.Stats().Bytes != 0 {
			t.Fatalf("keys that do not fit were loaded: %+v", c.Stats())
		}
		hot := []*etcdserverpb.RangeRequest{list("p10/"), list("p11/"), list("p12/"), get("p50/0001"), get("absent")}
		for _, r := range hot {
			m.warm(t, c, r)
		}
		time.Sleep(protectedMin / 2)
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
			time.Sleep(protectedMin / 2)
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

// Some of the keys share a slot in the table of misses.
func TestKeysThatAreReadInTurnsAreCached(t *testing.T) {
	_, c := crowded()
	const keys, rounds = 700, 20
	missed := 0
	for range rounds {
		missed = 0
		for i := range keys {
			s := keySpan(fmt.Append(nil, "absent", i))
			if !c.mu.segments.cover(s) {
				missed++
				c.missed(s, c.now())
			}
			for len(c.keyLoads) > 0 {
				c.mu.segments.add((<-c.keyLoads).span, nil, c.now())
			}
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
			time.Sleep(protectedMin / 2)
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
		count := &etcdserverpb.RangeRequest{Key: []byte("p10/"), RangeEnd: []byte("p19/"), CountOnly: true}
		if !m.warm(t, c, count) {
			t.Fatal("the count is not cached")
		}
		time.Sleep(2 * protectedMin)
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
		items := []keyspace.Item{{Key: append(make([]byte, 0, 350), key...)}}
		c.mu.segments.add(keySpan([]byte(key)), items, c.now())
	}
	if !m.warm(t, c, &etcdserverpb.RangeRequest{Key: []byte("p10/"), RangeEnd: []byte("p19/")}) {
		t.Errorf("the list is not cached: %+v", c.Stats())
	}
}

// The first keys are small, so the sample suggests that the range fits.
func TestRangeThatIsTooLargeIsTriedOnceForAllItsPages(t *testing.T) {
	m := newModel()
	m.padding = strings.Repeat("v", 5000)
	m.fill("q/", 1000)
	m.padding = ""
	m.fill("q/", sampleKeys)
	c := m.open(Config{Bytes: 640 << 10})
	m.warm(t, c, list("q/"))
	reads := m.reads.Load()
	for page := range 10 {
		r := list("q/")
		r.Key, r.Limit = fmt.Appendf(nil, "q/%04d", 100*page+1), 100
		m.warm(t, c, r)
	}
	if c.Stats().Bytes != 0 || m.reads.Load() != reads {
		t.Errorf("%d more reads at the store; %+v", m.reads.Load()-reads, c.Stats())
	}
}

func TestLongKeysCauseNoLoad(t *testing.T) {
	m, c := crowded()
	if m.warm(t, c, get(strings.Repeat("k", boundsBytesMax))) || m.reads.Load() != 0 {
		t.Error("the key was loaded")
	}
}
