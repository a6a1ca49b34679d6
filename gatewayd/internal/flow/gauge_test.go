package flow

import (
	"log/slog"
	"net"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

// processBytes makes the level n 8·n MiB, and the guarantee 8 MiB.
const processBytes = 256 * mib

// process is a Budget in a process whose memory the test controls.
type process struct {
	*Budget
	live, allocated atomic.Int64
	found           atomic.Int64 // live at the last collection
	cycles          atomic.Uint64
}

// inProcess runs a test in simulated time, in a process that needs the given bytes.
func inProcess(t *testing.T, live int64, test func(t *testing.T, p *process)) {
	synctest.Test(t, func(t *testing.T) {
		limits := Limits{Process: processBytes, Share: processBytes / 2, Unsent: processBytes / 8, Message: mib}
		p := &process{Budget: NewBudget(limits, slog.New(slog.DiscardHandler))}
		p.gauge.collect = p.collect
		p.gauge.sample = func() sample {
			return sample{cycles: p.cycles.Load(), needed: p.found.Load(), allocated: p.allocated.Load()}
		}
		p.settle(live)
		test(t, p)
	})
}

func (p *process) collect() {
	p.found.Store(p.live.Load())
	p.cycles.Add(1)
}

// settle makes the gauge forget all estimates in favor of the given bytes.
func (p *process) settle(live int64) {
	p.live.Store(live)
	for range 2 {
		time.Sleep(settleTime)
		p.collect()
		p.need()
	}
}

// need returns the result of the gauge in MiB, from a new sample.
func (p *process) need() int64 {
	time.Sleep(sampleInterval)
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.needLocked() / mib
}

// call returns a call that has not begun.
func (b *Budget) call(conn *intake, name string) *Call {
	return &Call{budget: b, conn: conn, control: &listener.Conn{}, name: name, method: methodOf(name)}
}

// hold counts memory on a new connection, with or without room.
func (b *Budget) hold(k kind, bytes int64) *Call {
	c := b.call(&intake{}, put)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.needLocked()
	c.addLocked(k, bytes)
	return c
}

func (p *process) expectNeed(t *testing.T, when string, mebibytes int64) {
	t.Helper()
	need := p.need()
	if need != mebibytes {
		t.Errorf("%s, the process needs %d MiB, want %d", when, need, mebibytes)
	}
}

func TestMeasurementReplacesAnEstimateOnceItsWorkHasSettled(t *testing.T) {
	inProcess(t, 20*mib, func(t *testing.T, p *process) {
		p.hold(streams, 100*mib)
		p.expectNeed(t, "before a collection", 120)
		p.collect()
		p.expectNeed(t, "while the work has not allocated", 120)
		p.settle(50 * mib)
		p.expectNeed(t, "after it has settled", 50)
		p.live.Store(140 * mib)
		p.collect()
		p.expectNeed(t, "after growth that nothing has counted", 140)
	})
}

// The result must not rise later, when the work is admitted already.
func TestEstimatesAreAddedToEveryRecentReading(t *testing.T) {
	inProcess(t, 20*mib, func(t *testing.T, p *process) {
		time.Sleep(settleTime)
		p.live.Store(60 * mib)
		p.collect()
		p.need()
		p.hold(calls, 50*mib)
		p.collect()
		p.expectNeed(t, "while the work has not allocated", 110)
	})
}

func TestWaveOfCallsIsNotAddedToThePreviousWave(t *testing.T) {
	inProcess(t, 150*mib, func(t *testing.T, p *process) {
		measure := func(live int64) {
			p.live.Store(live)
			p.collect()
			p.need()
		}
		measure(30 * mib)
		p.hold(calls, 120*mib)
		measure(140 * mib)
		p.expectNeed(t, "when the second wave has allocated", 150)
	})
}

func TestNewConnectionsCountBeforeTheyAreMeasured(t *testing.T) {
	inProcess(t, 20*mib, func(t *testing.T, p *process) {
		var conns []*intake
		for range 10 * mib / connectionBytes {
			server, _ := net.Pipe()
			conns = append(conns, p.Budget.open(server))
		}
		p.expectNeed(t, "with new connections", 30)
		for _, conn := range conns {
			conn.Close()
		}
		p.expectNeed(t, "after they have closed", 20)
	})
}

func TestHighEstimateIsMeasuredWithoutAllocations(t *testing.T) {
	inProcess(t, 20*mib, func(t *testing.T, p *process) {
		p.hold(streams, 200*mib)
		time.Sleep(patience - tickInterval)
		p.expectNeed(t, "within the patience of a stream", 20)
	})
}

func TestReleaseCountsOnlyAfterACollectionAndCausesOne(t *testing.T) {
	inProcess(t, 20*mib, func(t *testing.T, p *process) {
		c := p.hold(streams, 100*mib)
		p.settle(200 * mib)
		time.Sleep(time.Minute)
		c.end()
		p.live.Store(180 * mib)
		p.expectNeed(t, "before a collection", 200)
		time.Sleep(settleTime)
		p.expectNeed(t, "a second later", 180)
	})
}

func TestAmpleMemoryCausesNoCollection(t *testing.T) {
	inProcess(t, 60*mib, func(t *testing.T, p *process) {
		before := p.cycles.Load()
		for range 10 {
			c := p.hold(calls, 90*mib)
			time.Sleep(time.Second)
			c.end()
		}
		if p.cycles.Load() != before {
			t.Errorf("the Budget has requested %d collections", p.cycles.Load()-before)
		}
	})
}

func TestEventsCountOnlyAsFarAsTheyAreAllocated(t *testing.T) {
	inProcess(t, 20*mib, func(t *testing.T, p *process) {
		p.hold(events, 100*mib)
		p.allocated.Add(mib)
		p.expectNeed(t, "with a shared event", 21)
		p.allocated.Add(500 * mib)
		p.expectNeed(t, "with distinct events and garbage", 120)
	})
}

func TestUploadsOutlastCollectionsAndGuessesDoNotCount(t *testing.T) {
	inProcess(t, 20*mib, func(t *testing.T, p *process) {
		p.hold(uploads, 10*mib)
		p.hold(expected, 100*mib)
		p.settle(20 * mib)
		p.expectNeed(t, "before the memory is used", 30)
	})
}

func TestSampleFindsTheLiveHeapWithoutGarbage(t *testing.T) {
	before := sampleRuntime()
	kept := make([]byte, 256*mib)
	runtime.GC()
	during := sampleRuntime()
	runtime.KeepAlive(kept)
	runtime.GC()
	after := sampleRuntime()
	if during.needed-after.needed < 200*mib || during.allocated-before.allocated < 256*mib || after.cycles <= during.cycles {
		t.Errorf("the samples are %+v, %+v and %+v", before, during, after)
	}
}
