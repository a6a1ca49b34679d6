package cache

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/store"
)

// Each seed has its own data, cache size, pace and mix of reads.
func TestStoresSendAtMostTwiceAsMuch(t *testing.T) {
	const (
		seeds    = 60
		prefixes = 12
		reads    = 200
	)
	for seed := range uint64(seeds) {
		synctest.Test(t, func(t *testing.T) {
			random, m := rand.New(rand.NewPCG(seed, 0)), newModel()
			for p := range prefixes {
				for range 2 { // the first keys have another size than the others
					m.padding = strings.Repeat("v", 1<<random.IntN(13))
					m.fill(fmt.Sprintf("%02d/", p), 1<<random.IntN(6))
				}
			}
			c := m.open(Config{Bytes: 32 << 10 << random.IntN(5)})
			kinds := random.Perm(9)[:1+random.IntN(3)]
			pause := time.Second << random.IntN(7) / 4
			for range reads {
				prefix := fmt.Sprintf("%02d/", random.IntN(prefixes))[:1+2*min(1, random.IntN(10))]
				key := fmt.Sprintf("%s%04d", prefix, random.IntN(8))
				kind := kinds[random.IntN(len(kinds))]
				for range 1 + random.IntN(3) {
					m.readAs(t, c, kind, prefix, key)
					runLoads(t.Context(), c)
				}
				if random.IntN(10) == 0 {
					m.apply(t, c, key, random.IntN(2) == 0)
				}
				time.Sleep(pause)
				if m.sent.Load() > 2*m.uncached.Load()+int64(m.smallBytes) {
					t.Fatalf("seed %d: the store has sent %d bytes, and %d without a cache", seed, m.sent.Load(), m.uncached.Load())
				}
			}
			checkSegments(t, c)
		})
	}
}

// readAs makes one of nine kinds of read.
func (m *model) readAs(t *testing.T, c *Cache, kind int, prefix, key string) {
	r := list(prefix)
	switch kind {
	case 0:
		r.CountOnly = true
	case 1:
		r.KeysOnly = true
	case 2:
		r.Limit = 1
	case 3:
		r = get(key)
	case 4:
		r = &etcdserverpb.RangeRequest{Key: []byte(key), KeysOnly: true}
	case 5:
		r = &etcdserverpb.RangeRequest{Key: []byte(key), Revision: 1}
	case 6:
		m.listInPages(t, c, prefix, 20)
		return
	case 7:
		m.hitsTxn(t, c, &etcdserverpb.TxnRequest{Success: opsOf(r)})
		return
	}
	m.hits(t, c, r)
}

func TestCountsLoadOnlySmallRanges(t *testing.T) {
	m, c := crowded()
	m.fill("small/", 3)
	m.reset(c, len(m.news))
	for prefix, want := range map[string]bool{"p10/": false, "small/": true} {
		count := list(prefix)
		count.CountOnly = true
		c.balance.Store(0)
		if m.warm(t, c, count) != want {
			t.Errorf("the count of %s is cached: %t", prefix, !want)
		}
	}
}

// Every read at the store takes a millisecond, and many clients read at once.
func TestManySmallRangesWarmUpInTwoPasses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ranges, clients = 10_000, 500
		m := newModel()
		m.between = func() error {
			time.Sleep(time.Millisecond)
			return nil
		}
		c := m.open(Config{Bytes: 64 << 20})
		go func() { _ = c.Run(t.Context()) }() // it returns ctx's error
		for i := range 3 * ranges {
			m.hits(t, c, list(fmt.Sprintf("%04d/", i%ranges)))
			if i%clients == clients-1 {
				time.Sleep(time.Millisecond)
			}
		}
		if c.Stats().Hits < ranges*99/100 {
			t.Errorf("%+v", c.Stats())
		}
	})
}

// put gives the cache a revision that the model lacks.
func put(t *testing.T, c *Cache, key string) {
	revision := c.Stats().Revision + 1
	it := keyspace.Item{Key: []byte(key), Value: make([]byte, 1000), Version: 1}
	e := &buspb.Event{Key: it.Key, Kv: kv.Append(nil, &it)}
	err := c.Accept(&buspb.Batch{Revision: revision, Revisions: []*buspb.Revision{{Revision: revision, Events: []*buspb.Event{e}}}})
	if err != nil {
		t.Fatal(err)
	}
}

func TestWritesWithoutReadsTakeNoMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newModel().open(Config{Bytes: 64 << 20})
		go func() { _ = c.Run(t.Context()) }() // it returns ctx's error
		synctest.Wait()
		put(t, c, "a")
		if c.Stats().Bytes != 0 || !c.Stats().Ready {
			t.Errorf("%+v", c.Stats())
		}
	})
}

func TestRangeThatIsWrittenAndNotReadIsDropped(t *testing.T) {
	for name, pause := range map[string]time.Duration{"flood": 0, "trickle": time.Second} {
		synctest.Test(t, func(t *testing.T) {
			m := newModel()
			c := m.open(Config{Bytes: 64 << 20})
			for _, prefix := range []string{"read/", "unread/", "quiet/"} {
				m.warm(t, c, list(prefix))
			}
			for i := 0; !c.lacks(list("unread/")); i++ {
				if c.mu.segments.bytes > 4*periodBytesMin || time.Duration(i)*pause > time.Duration(idleMin)*tick {
					t.Fatalf("%s: the range is cached after %d writes", name, i)
				}
				time.Sleep(pause + tick/100)
				put(t, c, fmt.Sprint("unread/", i))
				put(t, c, "read/key")
				_, _ = c.Range(t.Context(), list("read/"), store.Floor{}, 0) // the check follows
			}
			if c.lacks(list("read/")) || c.lacks(list("quiet/")) {
				t.Errorf("%s: another range was dropped", name)
			}
		})
	}
}

// A range of one key shares its upper bound, and so its miss, with a range of 10,000 keys.
func TestSizeOfAnotherRangeStartsNoLongScan(t *testing.T) {
	tail, count := &etcdserverpb.RangeRequest{Key: []byte("p99/0099"), RangeEnd: []byte("q")}, list("p")
	count.CountOnly = true
	m, c := crowded()
	m.hits(t, c, tail)
	m.hits(t, c, count)
	runLoads(t.Context(), c)
	if m.sent.Load() > 2*m.uncached.Load() {
		t.Errorf("the store has sent %d bytes, and %d without a cache", m.sent.Load(), m.uncached.Load())
	}
	c = m.open(Config{Bytes: 64 << 20})
	m.hits(t, c, tail)
	c.MissedTxn(&etcdserverpb.TxnRequest{Success: opsOf(count)}, 10) // it reports no count
	runLoads(t.Context(), c)
	if !c.lacks(list("p30/")) {
		t.Errorf("the scan has continued far beyond its size: %+v", c.Stats())
	}
}

func TestCountsDoNotDelayTheLoadOfAList(t *testing.T) {
	m, c := crowded()
	count := list("p10/")
	count.CountOnly = true
	m.warm(t, c, count)
	m.listInPages(t, c, "p10/", 80)
	m.listInPages(t, c, "p10/", 80)
	if !m.listInPages(t, c, "p10/", 80) {
		t.Error("the third list is not cached")
	}
}

// The first page of the first list causes a load, which fails because the size is unknown.
func TestFailedLoadKeepsTheSizeOfAList(t *testing.T) {
	m, c := crowded()
	count := list("p10/")
	count.CountOnly = true
	m.hits(t, c, count)
	m.listInPages(t, c, "p10/", 80)
	m.listInPages(t, c, "p10/", 80)
	if !m.listInPages(t, c, "p10/", 80) {
		t.Error("the third list is not cached")
	}
}
