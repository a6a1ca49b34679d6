package pipeline

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/stored/internal/apply"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
	"github.com/quartet-kv/quartet/stored/internal/leases"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
	"github.com/quartet-kv/quartet/stored/internal/publish"
)

// applying is a pipeline that applies and commits what the test lets it receive.
func applying(t *testing.T) *Pipeline {
	state := mvcc.New(keyspace.New(keyspace.Config{}), memory.New(), mvcc.View{})
	machine, err := apply.Load(state, mvcc.View{})
	if err != nil {
		t.Fatal(err)
	}
	n, seconds := prometheus.NewGauge(prometheus.GaugeOpts{}), prometheus.ObserverFunc(func(float64) {})
	p := New(Config{BatchBytesMax: 1 << 20}, Deps{
		Clock: clock.Real(), Engine: state.Engine, State: state, Machine: machine, Leases: leases.NewFeed(state),
		Hub: outcome.NewHub(0, nil, outcome.Metrics{Bytes: n}), Ring: publish.NewRing(1<<20, &buspb.Batch{At: logid.ID{}.Proto()}),
		Metrics: Metrics{Entries: n, Commands: n, Revisions: n, Puts: n, Deletes: n, Ranges: n, Txns: n, Applied: n, Revision: n, ApplySeconds: seconds, CommitSeconds: seconds},
	})
	go p.commit()
	go func() {
		defer close(p.commits)
		if err := p.apply(t.Context()); err != nil {
			t.Error(err)
		}
	}()
	return p
}

// TestSmallCommitsLingerUnlessAReaderWaits. The clock is the test's.
func TestSmallCommitsLingerUnlessAReaderWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := applying(t)
		deliver := func(index uint64) {
			p.received <- &consensuspb.DeliverResponse{Epoch: 1, Entries: []*consensuspb.Entry{{Index: index, Term: 1}}}
		}
		want := func(when string, index logid.Index) {
			t.Helper()
			synctest.Wait()
			if got := p.State.Committed().Log.Index; got != index {
				t.Fatalf("%s the engine is at %d, want %d", when, got, index)
			}
		}
		deliver(1)
		time.Sleep(lingerMax / 2)
		deliver(2)
		want("while nobody waits", 0)
		time.Sleep(lingerMax / 2)
		want("when the first entry has lingered", 2)

		deliver(3)
		want("with a new batch", 2)
		go p.State.WaitIndex(t.Context(), 3)
		want("when a reader comes", 3)

		go p.State.WaitIndex(t.Context(), 5)
		want("with a reader ahead of the log", 3)
		deliver(4)
		want("on the way to that reader", 4)
		deliver(5)
		want("when its entry has come", 5)
		deliver(6)
		want("when it has gone", 5)
	})
}
