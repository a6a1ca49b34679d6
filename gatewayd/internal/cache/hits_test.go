package cache

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/store"
)

// poller reads a prefix again and again in one form.
type poller struct {
	// first is the range of each read, or the first page of each list.
	first *etcdserverpb.RangeRequest
	// txn, unless it is nil, is sent instead of first.
	txn *etcdserverpb.TxnRequest
	// pages has the next page of each client that lists in pages. pinned makes later pages name the first one's revision.
	pages  []*etcdserverpb.RangeRequest
	pinned bool
}

const pageKeys = 7

func paging(clients int, pinned bool) func(*poller) {
	return func(p *poller) {
		p.first.Limit = pageKeys
		p.pinned = pinned
		for range clients {
			p.pages = append(p.pages, p.first)
		}
	}
}

var forms = map[string]func(*poller){
	"whole":        func(*poller) {},
	"serializable": func(p *poller) { p.first.Serializable = true },
	"keys-only":    func(p *poller) { p.first.KeysOnly = true },
	"count-only":   func(p *poller) { p.first.CountOnly = true },
	"limit":        func(p *poller) { p.first.Limit = pageKeys },
	"filter":       func(p *poller) { p.first.MinModRevision = 3 },
	"sort": func(p *poller) {
		p.first.SortOrder = etcdserverpb.RangeRequest_DESCEND
		p.first.Limit = 1
	},
	"transaction": func(p *poller) { p.txn = &etcdserverpb.TxnRequest{Success: opsOf(p.first)} },
	"transaction with compares": func(p *poller) {
		p.txn = &etcdserverpb.TxnRequest{Success: opsOf(p.first), Failure: opsOf(get("other"))}
		for i := range 50 {
			p.txn.Compare = append(p.txn.Compare, &etcdserverpb.Compare{Key: fmt.Append(nil, "absent", i)})
		}
	},
	"pages":                       paging(1, false),
	"pinned pages":                paging(1, true),
	"pages of ten clients":        paging(10, false),
	"pinned pages of ten clients": paging(10, true),
	"keys-only pages": func(p *poller) {
		paging(1, true)(p)
		p.first.KeysOnly = true
	},
}

// poll makes one read, and reports whether the cache has served it. A paging client is chosen at random.
func (p *poller) poll(t *testing.T, m *model, c *Cache, random *rand.Rand) (hit bool) {
	if p.txn != nil {
		return m.hitsTxn(t, c, p.txn)
	}
	if p.pages == nil {
		return m.hitsInBurst(t, c, p.first)
	}
	client := random.IntN(len(p.pages))
	r := p.pages[client]
	p.pages[client] = p.first
	page := m.answer(r, m.revision())
	if page.More {
		next := proto.CloneOf(r)
		next.Key = fmt.Appendf(nil, "%s\x00", page.Kvs[pageKeys-1].Key)
		if p.pinned && next.Revision == 0 {
			next.Revision = m.revision()
		}
		p.pages[client] = next
	}
	return m.hits(t, c, r)
}

// hitsInBurst is like hits, but repeats a miss with a short response without evaluating it again, which saves time.
func (m *model) hitsInBurst(t *testing.T, c *Cache, r *etcdserverpb.RangeRequest) bool {
	const burstBytes = 4 << 10
	if m.hits(t, c, r) {
		return true
	}
	body, _ := proto.Marshal(m.answer(r, m.revision()))
	var cost Cost
	_, _ = cost.Add(&storepb.ScanChunk{Kvs: body}) // hits has checked the body
	for range burstBytes / cost.bytes {
		m.sent.Add(cost.bytes)
		m.uncached.Add(cost.bytes)
		c.Missed(r, cost)
	}
	return false
}

// hitsTxn is like hits for a transaction that succeeds and then reads one range.
func (m *model) hitsTxn(t *testing.T, c *Cache, txn *etcdserverpb.TxnRequest) bool {
	a, err := c.Txn(t.Context(), txn, false, store.Floor{}, 8<<20)
	if err != nil {
		t.Fatal(err)
	}
	bytes := proto.Size(m.answer(txn.Success[0].GetRequestRange(), m.revision()))
	m.uncached.Add(int64(bytes) + chunkBytes)
	if a == nil {
		m.sent.Add(int64(bytes) + chunkBytes)
		c.MissedTxn(txn, bytes)
	}
	return a != nil
}

// overhead returns the bytes that the store has sent beyond what it would send without a cache.
func (m *model) overhead() int64 { return m.sent.Load() - m.uncached.Load() }

// Each seed has its own data. Every second one has writes, and half of them begin with a cache full of unused keys.
func TestRepeatedReadsThatFitAreCached(t *testing.T) {
	first := uint64(3) // seed 3 has both
	seeds := uint64(4)
	if !testing.Short() {
		first = 0
		seeds = 8
	}
	for name, form := range forms {
		for seed := first; seed < seeds; seed++ {
			t.Run(fmt.Sprint(name, "/", seed), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { checkHitRate(t, form, seed) })
			})
		}
	}
}

func checkHitRate(t *testing.T, form func(*poller), seed uint64) {
	const (
		cacheBytes = 1 << 20
		// The warm-up ends when the misses have cost warmUpSizes times the prefix and one batched read.
		// Ten paging clients need the most, because their list is cached in several steps from its end.
		warmUpSizes = 20
		// hitsMin of the next reads must hit.
		reads   = 200
		hitsMin = 190
	)
	random := rand.New(rand.NewPCG(seed, 1))
	m := newModel()
	for _, part := range []string{"p/a", "p/b", "p/c"} {
		m.padding = strings.Repeat("v", 128<<random.IntN(7))
		m.fill(part, 5+random.IntN(20))
	}
	m.padding = strings.Repeat("v", 10_000) // these keys do not fit beside the unused ones
	m.fill(fmt.Sprintf("p/%c_", 'a'+random.IntN(3)), 8)
	m.padding = strings.Repeat("v", 44_000)
	m.fill("unused/", 16)
	m.padding = "v"
	c := m.open(Config{Bytes: cacheBytes})
	if seed&2 != 0 && !m.warm(t, c, list("unused/")) {
		t.Fatal("the unused keys are not cached")
	}
	time.Sleep(2 * protectedTime)
	m.sent.Store(0)
	m.uncached.Store(0)
	p := &poller{first: list("p/")}
	size := int64(proto.Size(m.answer(p.first, m.revision())))
	form(p)
	step := func() bool {
		hit := p.poll(t, m, c, random)
		runLoads(t.Context(), c)
		if seed&1 != 0 && random.IntN(10) == 0 {
			m.apply(t, c, fmt.Sprint("p/b-", random.IntN(8)), random.IntN(2) == 0)
		}
		time.Sleep(time.Second / time.Duration(max(1, len(p.pages)))) // each client reads once per second
		if m.overhead() > m.uncached.Load()+int64(m.smallBytes) {
			t.Fatalf("the store has sent %d bytes, and %d without a cache", m.sent.Load(), m.uncached.Load())
		}
		return hit
	}
	for missed := int64(0); c.lacks(p.first) && missed < warmUpSizes*(size+smallLoadBytes); {
		before := m.uncached.Load()
		if !step() {
			missed += m.uncached.Load() - before
		}
	}
	for client := range p.pages { // an empty cache keeps no past, so only a store can continue the older lists
		p.pages[client] = p.first
	}
	hits := 0
	for range reads {
		if step() {
			hits++
		}
	}
	if hits < hitsMin {
		t.Errorf("%d of %d reads of %d bytes have hit", hits, reads, size)
	}
	checkSegments(t, c)
}

// The first keys are small, and the other cached range has lost its protection.
func TestPolledRangeThatNeverFitsEvictsNothingAndIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel()
		m.padding = strings.Repeat("v", 8000)
		m.fill("other/", 10)
		m.fill("q\xff/b", 100)
		m.padding = strings.Repeat("v", 1000)
		m.fill("q\xff/a", 20)
		c := m.open(Config{Bytes: 640 << 10})
		var log strings.Builder
		c.Log = slog.New(slog.NewJSONHandler(&log, nil))
		m.warm(t, c, list("other/"))
		time.Sleep(2 * protectedTime)
		r := list("q\xff/")
		r.Limit = 20
		for range 500 {
			m.hits(t, c, r)
			runLoads(t.Context(), c)
		}
		if c.lacks(list("other/")) || m.overhead() > m.uncached.Load()/2 {
			t.Errorf("loads have read %d bytes, and misses %d; %+v", m.overhead(), m.uncached.Load(), c.Stats())
		}
		if strings.Count(log.String(), "\n") != 1 || !strings.Contains(log.String(), `"\"q\\xff/\""`) {
			t.Errorf("the log is %s", &log)
		}
	})
}

func TestValuesThatNeedAScanAreCachedForATransaction(t *testing.T) {
	m := newModel()
	m.padding = strings.Repeat("v", 2*smallLoadBytes)
	m.fill("p/", 3)
	for _, r := range []*etcdserverpb.RangeRequest{get("p/0001"), list("p/")} {
		c := m.open(Config{Bytes: 8 << 20})
		for range 6 {
			m.hitsTxn(t, c, &etcdserverpb.TxnRequest{Success: opsOf(r)})
			runLoads(t.Context(), c)
		}
		if c.lacks(r) {
			t.Errorf("%v is not cached", r)
		}
	}
}

func TestOneListInPagesCausesNoLoad(t *testing.T) {
	for _, name := range []string{"pages", "pinned pages", "keys-only pages"} {
		m, c := crowded()
		p := &poller{first: list("p10/")}
		forms[name](p)
		for range 1 + 100/pageKeys {
			p.poll(t, m, c, rand.New(rand.NewPCG(0, 0)))
			runLoads(t.Context(), c)
		}
		if m.reads.Load() != 0 {
			t.Errorf("%s: loads have made %d reads", name, m.reads.Load())
		}
	}
}

func TestFirstPageDoesNotPayForTheCachedPages(t *testing.T) {
	m := newModel()
	m.padding = strings.Repeat("v", 20_000)
	m.fill("p/", 50*pageKeys)
	c := m.open(Config{Bytes: 64 << 20})
	first := list("p/")
	rest := list("p/")
	first.Limit = pageKeys
	rest.Key = fmt.Appendf(nil, "p/%04d", pageKeys)
	m.warm(t, c, rest)
	for range 10 {
		m.hits(t, c, first)
		runLoads(t.Context(), c)
	}
	if c.lacks(first) {
		t.Error("the first page is not cached")
	}
}

// The reserved room omits the bounds of the segments, and the cache has no free room to make up for them.
func TestRangeWithLongKeysEntersAFullCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel()
		m.fill("p/"+strings.Repeat("k", 2000), 20)
		c := m.open(Config{Bytes: 256 << 10})
		for i := 0; m.warm(t, c, get(fmt.Sprint("absent", i))); i++ {
		}
		time.Sleep(2 * protectedTime)
		if !m.warm(t, c, list("p/")) {
			t.Errorf("the range is not cached: %+v", c.Stats())
		}
	})
}

func TestMeasuringLargeValuesStaysWithinTheBudget(t *testing.T) {
	m := newModel()
	m.padding = strings.Repeat("v", 100<<10)
	m.fill("p/", segmentKeysMax)
	c := m.open(Config{Bytes: 64 << 20})
	r := list("p/")
	r.Limit = 1
	for range 10 {
		m.hits(t, c, r)
		runLoads(t.Context(), c)
	}
	if m.overhead() > m.uncached.Load() {
		t.Errorf("loads have read %d bytes, and misses %d", m.overhead(), m.uncached.Load())
	}
}

// Each read counts fewer keys than the one before, as the pages of a list do.
func TestHeadOfADrainingQueueIsCached(t *testing.T) {
	m := newModel()
	m.fill("p/", 20)
	c := m.open(Config{Bytes: 1 << 20})
	head := list("p/")
	head.Limit = 1
	for i := range 3 {
		m.hits(t, c, head)
		runLoads(t.Context(), c)
		m.apply(t, c, fmt.Sprintf("p/%04d", i), true)
	}
	if c.lacks(head) {
		t.Error("the queue is not cached")
	}
}

func TestEndOfAPolledRangeThatNeverFitsIsCached(t *testing.T) {
	m, c := crowded()
	head := list("p")
	head.Limit = 1
	tail := list("p")
	tail.Key = []byte("p99/0098")
	for range 3 {
		for _, r := range []*etcdserverpb.RangeRequest{head, tail} {
			m.hits(t, c, r)
			runLoads(t.Context(), c)
		}
	}
	if c.lacks(tail) {
		t.Error("the end of the range is not cached")
	}
}

func TestRangeThatHasShrunkIsCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel()
		m.padding = strings.Repeat("v", 1<<20)
		m.fill("p/", 1)
		c := m.open(Config{Bytes: 1 << 20})
		poll := func() {
			m.hitsTxn(t, c, &etcdserverpb.TxnRequest{Success: opsOf(list("p/"))})
			runLoads(t.Context(), c)
		}
		poll()
		poll()
		m.apply(t, c, "p/0000", true)
		time.Sleep(time.Minute)
		poll()
		if c.lacks(list("p/")) {
			t.Error("the empty range is not cached")
		}
	})
}

// The polls are so rare that each one also causes an unpaid attempt, which must not take their savings.
func TestLargeFirstValueDoesNotInflateThePrice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel()
		m.fill("p/b", 200)
		m.padding = strings.Repeat("v", 300_000)
		m.fill("p/a", 1)
		c := m.open(Config{Bytes: 64 << 20})
		for range 20 {
			m.hitsTxn(t, c, &etcdserverpb.TxnRequest{Success: opsOf(list("p/"))})
			runLoads(t.Context(), c)
			time.Sleep(time.Minute)
		}
		if c.lacks(list("p/")) {
			t.Error("the range is not cached")
		}
	})
}
