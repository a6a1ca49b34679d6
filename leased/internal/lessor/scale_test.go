package lessor

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

// scale is how many leases the benchmarks have. What keys are attached to them
// is the stores' business, and costs a lessor nothing.
const scale = 1_000_000

// TestPromotionBlocksNobody: while leases are given their time, in many passes,
// others are granted and renewed, and none expires.
func TestPromotionBlocksNobody(t *testing.T) {
	var leases []*storepb.LeaseChange
	const last = 8 * startLeasesMax
	for id := int64(1); id <= last; id++ {
		leases = append(leases, granted(id, 60))
	}
	b := primary(t, leases...)
	b.pass(0, b.changed(granted(last+1, 30)))
	if got := b.renew(1, last, last+1); !slices.Equal(got, []int64{60, 60, 30}) {
		t.Errorf("renewed %v", got)
	}
	if b.starting == 0 {
		t.Fatal("every lease had its time already")
	}
	if gone := expired(b.passes(29 * time.Second)); len(gone) > 0 {
		t.Errorf("%d leases expired early", len(gone))
	}
	if b.starting > 0 {
		t.Errorf("%d leases have no time yet", b.starting)
	}
}

// TestStormIsPacedAndInTime: leases that are due together end in small commands, larger ones
// where the log is slow, no faster than they must, and none two seconds late.
func TestStormIsPacedAndInTime(t *testing.T) {
	const ttl, ms = 5, time.Millisecond
	for name, c := range map[string]struct {
		leases        int64
		within, takes time.Duration // leases are due; a command does
		largest       int
		lastsAtLeast  time.Duration
		lateAtMost    time.Duration
	}{
		"a quick log":       {100_000, time.Second, ms / 5, 300, 2300 * ms, 1700 * ms},
		"a slow log":        {100_000, time.Second, 4 * ms, expireLeasesSpaced, 2300 * ms, 1700 * ms},
		"a very slow log":   {100_000, time.Second, 20 * ms, expireLeasesMax, 2300 * ms, 1700 * ms},
		"all at one moment": {100_000, 0, ms / 5, 512, 1300 * ms, 1700 * ms},
		"half a million":    {500_000, time.Second, 4 * ms, expireLeasesMax, 2300 * ms, 1700 * ms},
		"a small storm":     {5000, 0, ms / 5, 300, 100 * ms, 200 * ms},
	} {
		m := newMachine(testConfig(), testMetrics())
		m.feed.attached, m.view.led, m.primary, m.mine = true, true, true, 1
		grantedAt := func(id int64) time.Duration { return time.Duration(id) * c.within / time.Duration(c.leases) }
		for id := range c.leases {
			m.advance(grantedAt(id))
			m.onChange(granted(id, ttl))
		}
		for len(m.leases) > 0 && m.now < time.Minute {
			m.maybeExpire()
			m.advance(m.real + c.takes)
			if m.now%time.Second > 800*ms { // the members are busy
				m.advance(m.real + 2*ms)
			}
			for _, e := range m.take() {
				named := e.(propose).body.(*logpb.LeaseExpire).Leases
				if late := m.now - grantedAt(named[0].Id) - seconds(ttl); late < 0 || late > c.lateAtMost || len(named) > c.largest {
					t.Fatalf("%s: %d leases in one command, %v late", name, len(named), late)
				}
				for _, l := range named {
					m.onChange(&storepb.LeaseChange{Op: storepb.LeaseChange_REVOKED, Id: l.Id})
				}
				e.(propose).done(m, 1, nil)
			}
		}
		if lasted := m.now - seconds(ttl); lasted < c.lastsAtLeast || len(m.leases) > 0 {
			t.Errorf("%s: after %v, %d leases are left", name, lasted, len(m.leases))
		}
	}
}

// BenchmarkRenew renews some of many leases, 1000 with a request.
func BenchmarkRenew(b *testing.B) {
	bySize(b, func(b *testing.B, scale int64) { benchmarkRequests(b, scale, Renew) })
}

// BenchmarkLookup asks what is left of them.
func BenchmarkLookup(b *testing.B) {
	bySize(b, func(b *testing.B, scale int64) { benchmarkRequests(b, scale, Remaining) })
}

func bySize(b *testing.B, run func(*testing.B, int64)) {
	for _, n := range []int64{scale / 100, scale / 10, scale} {
		b.Run(fmt.Sprint(n), func(b *testing.B) { run(b, n) })
	}
}

// BenchmarkList is how long a list of all leases holds up the loop.
func BenchmarkList(b *testing.B) {
	m := newMachine(testConfig(), testMetrics())
	m.primary = true
	for id := range int64(scale) {
		m.onChange(granted(id, 1+id*7919%60))
	}
	for b.Loop() {
		m.answer(&Request{Kind: All}, 1)
		m.take()
	}
}

func benchmarkRequests(b *testing.B, scale int64, kind Kind) {
	m := newMachine(testConfig(), testMetrics())
	m.primary = true
	ids := make([]int64, 0, 1000)
	for id := int64(0); id < scale; id++ {
		m.onChange(granted(id, 60))
	}
	b.ReportAllocs()
	next := int64(0)
	for b.Loop() {
		ids = ids[:0]
		for range 1000 {
			ids = append(ids, next*7919%scale)
			next++
		}
		q := &Request{Kind: kind, IDs: ids, ctx: context.Background()}
		m.now += time.Millisecond
		m.onRequest(q)
		m.answer(q, 1)
		m.effects, m.renewal.arrived = m.effects[:0], m.renewal.arrived[:0]
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/1000, "ns/lease")
}

// BenchmarkPromote reports the longest pass while a lessor of many leases becomes
// primary, and what a lease takes.
func BenchmarkPromote(b *testing.B) {
	b.Run("short", func(b *testing.B) { benchmarkPromote(b, 30) })
	b.Run("long", func(b *testing.B) { benchmarkPromote(b, 3600) })
}

func benchmarkPromote(b *testing.B, ttl int64) {
	heap := func() uint64 {
		var s runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&s)
		return s.HeapAlloc
	}
	before := heap()
	m := newMachine(testConfig(), testMetrics())
	for id := int64(0); id < scale; id++ {
		m.onChange(granted(id*7919, ttl))
	}
	m.primacies.next(m.served)
	m.feed.attached, m.feed.complete, m.self = true, true, 1
	var longest time.Duration
	pass := func() {
		began := time.Now()
		m.step()
		longest = max(longest, time.Since(began))
		m.take()
	}
	for b.Loop() {
		m.feed.claim++
		m.mine = m.feed.claim
		for pass(); m.starting > 0; {
			pass()
		}
		m.feed.claim++
		pass()
	}
	b.ReportMetric(float64(longest.Microseconds()), "µs-longest-pass")
	b.ReportMetric(float64(heap()-before)/scale, "B/lease")
	runtime.KeepAlive(m)
}

// BenchmarkFollow takes the records of many leases from a feed that begins anew,
// as after a start. An operation is all of them.
func BenchmarkFollow(b *testing.B) {
	const perMessage = 4096
	var messages []*storepb.LeaseChanges
	for id := int64(0); id < scale; {
		c := &storepb.LeaseChanges{}
		for ; id < scale && len(c.Changes) < perMessage; id++ {
			c.Changes = append(c.Changes, granted(id*7919, 60))
		}
		messages = append(messages, c)
	}
	messages[len(messages)-1].Complete = true
	for b.Loop() {
		m := newMachine(testConfig(), testMetrics())
		m.onFeedOpen(1)
		for _, c := range messages {
			m.onFeed(c)
		}
		if len(m.leases) != scale {
			b.Fatalf("%d leases, want %d", len(m.leases), scale)
		}
	}
}

// BenchmarkExpire has some of many leases end, and hears that they are gone. An
// operation is a lease.
func BenchmarkExpire(b *testing.B) { bySize(b, benchmarkExpire) }

func benchmarkExpire(b *testing.B, scale int64) {
	m := newMachine(testConfig(), testMetrics())
	m.feed.attached, m.feed.complete, m.view.led = true, true, true
	m.primary, m.mine, m.feed.claim = true, 1, 1
	next := int64(0)
	grant := func() {
		next++
		m.onChange(granted(next*7919, 1+next%60))
	}
	for range scale {
		grant()
	}
	b.ReportAllocs()
	b.ResetTimer()
	for n := 0; n < b.N; {
		m.real += expireLeasesMax * expireEveryMax
		m.now += 10 * time.Millisecond
		m.step()
		for _, e := range m.take() {
			p, ok := e.(propose)
			if !ok {
				continue
			}
			for _, l := range p.body.(*logpb.LeaseExpire).Leases {
				m.onChange(&storepb.LeaseChange{Op: storepb.LeaseChange_REVOKED, Id: l.Id, GrantIndex: l.GrantIndex})
				grant()
				n++
			}
			p.done(m, 1, nil)
		}
	}
}

// TestDemotionEndsAPromotion, for which the loop makes one pass after another.
func TestDemotionEndsAPromotion(t *testing.T) {
	var leases []*storepb.LeaseChange
	for id := range int64(8 * startLeasesMax) {
		leases = append(leases, granted(id+1, 60))
	}
	b := primary(t, leases...)
	b.pass(0, func(m *machine) {
		m.onFeed(&storepb.LeaseChanges{At: m.feed.at.Proto(), Claim: m.mine + 1, ClaimMember: 2})
	})
	if b.primary || b.starting > 0 {
		t.Errorf("primary %t, with %d leases to start", b.primary, b.starting)
	}
}
