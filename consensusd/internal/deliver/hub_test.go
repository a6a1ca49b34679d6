package deliver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/goleak"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func newHub(log *raft.MemoryStorage, ready uint64) *Hub {
	return NewHub(membership.Identity{Cluster: 9, Member: 1, Epoch: 1}, log, ready, func() {}, slog.New(slog.DiscardHandler), Metrics{
		Entries: prometheus.NewCounter(prometheus.CounterOpts{Name: "c"}),
		Streams: prometheus.NewGauge(prometheus.GaugeOpts{Name: "g"}),
	})
}

// entries from..to, of a term and with payloads of size bytes.
func entries(term, from, to uint64, size int) (out []*raftpb.Entry) {
	for i := from; i <= to; i++ {
		data := make([]byte, size)
		copy(data, fmt.Sprint(i))
		out = append(out, &raftpb.Entry{Index: new(i), Term: new(term), Data: data})
	}
	return out
}

// storeAt returns the first message of a store of which only the position is known.
func storeAt(at logid.ID) *consensuspb.DeliverStart {
	return &consensuspb.DeliverStart{After: at.Proto()}
}

// fill appends to the log and advances the hub.
func fill(t *testing.T, log *raft.MemoryStorage, h *Hub, e []*raftpb.Entry) {
	t.Helper()
	if err := log.Append(e); err != nil {
		t.Fatal(err)
	}
	h.Advance(e)
}

// readAll follows the hub from pos and checks that it is contiguous and bounded.
func readAll(t *testing.T, h *Hub, pos uint64) (n int) {
	t.Helper()
	for {
		batch, _, err := h.next(pos)
		if err != nil {
			t.Fatal(err)
		}
		if len(batch) == 0 {
			return n
		}
		size := 0
		for _, e := range batch {
			if e.Index != pos+1 {
				t.Fatalf("entry %d after %d", e.Index, pos)
			}
			pos, size = e.Index, size+len(e.Payload)
		}
		if len(batch) > 1 && size > BatchBytesMax || len(batch) > batchEntriesMax {
			t.Fatalf("a batch of %d entries, %d bytes", len(batch), size)
		}
		n += len(batch)
	}
}

func TestNextReadsRingAndLogAlike(t *testing.T) {
	log := raft.NewMemoryStorage()
	h := newHub(log, 0)
	// Twice what the ring holds, and in the end small ones.
	const large = 256 << 10
	fill(t, log, h, entries(1, 1, 2*ringBytesMax/large, large))
	last := h.Ready()
	fill(t, log, h, entries(2, last+1, last+10_000, 10))
	last = h.Ready()
	if len(h.mu.ring) >= int(last) || h.mu.ringBytes > ringBytesMax+large {
		t.Fatalf("the ring holds %d entries, %d bytes", len(h.mu.ring), h.mu.ringBytes)
	}
	for _, pos := range []uint64{0, 1, 50, 100, last - 5000, last - 1, last} {
		if n := readAll(t, h, pos); n != int(last-pos) {
			t.Errorf("%d entries after %d of %d", n, pos, last)
		}
	}
}

func TestMembershipEntriesAreDeliveredEmpty(t *testing.T) {
	log := raft.NewMemoryStorage()
	h := newHub(log, 0)
	e := entries(1, 1, 1, 10)
	e[0].Type = raftpb.EntryConfChange.Enum()
	fill(t, log, h, e)
	batch, _, err := h.next(0)
	if err != nil || len(batch) != 1 || len(batch[0].Payload) != 0 {
		t.Errorf("delivered %v, %v", batch, err)
	}
}

func TestStreamEndsWhenItsEntriesAreTruncated(t *testing.T) {
	log := raft.NewMemoryStorage()
	h := newHub(log, 0)
	fill(t, log, h, entries(1, 1, 100, 10))
	if err := log.Compact(50); err != nil {
		t.Fatal(err)
	}
	h.mu.ring, h.mu.ringBytes = nil, 0 // as after a restart
	if _, _, err := h.next(10); !errors.Is(err, errs.ErrLogTruncated) {
		t.Errorf("a stream whose entries went away got %v", err)
	}
}

func TestStoreAheadOfTheLogWaitsAWhile(t *testing.T) {
	log := raft.NewMemoryStorage()
	h := newHub(log, 0)
	fill(t, log, h, entries(1, 1, 10, 10))
	h.waitMax = 20 * time.Millisecond
	ahead := logid.ID{Epoch: 1, Index: 15, Term: 1}
	if err := h.locate(context.Background(), storeAt(ahead)); !errors.Is(err, errs.ErrNotReady) {
		t.Errorf("got %v", err)
	}
	h.waitMax = time.Minute
	found := make(chan error, 1)
	go func() { found <- h.locate(context.Background(), storeAt(ahead)) }()
	fill(t, log, h, entries(1, 11, 14, 10))
	fill(t, log, h, entries(1, 15, 20, 10))
	if err := <-found; err != nil {
		t.Error(err)
	}
}

func TestProgressIsTheLeastSyncedAndTheFurthestApplied(t *testing.T) {
	log := raft.NewMemoryStorage()
	h := newHub(log, 0)
	fill(t, log, h, entries(1, 1, 100, 10))
	a := &stream{hub: h, name: "a", wake: make(chan struct{}, 1)}
	b := &stream{hub: h, name: "b", own: true, wake: make(chan struct{}, 1)}
	if p := h.Progress(); p != (Progress{}) {
		t.Errorf("without stores: %+v", p)
	}
	at := func(i uint64) logid.ID { return logid.ID{Epoch: 1, Index: logid.Index(i), Term: 1} }
	if err := h.attach(a, 0); err != nil {
		t.Fatal(err)
	}
	h.progress(a, at(80), at(70))
	if p := h.Progress(); p != (Progress{Attached: true, Applied: 80}) {
		t.Errorf("another member's alone: %+v", p)
	}
	h.enter(b, 0) // the member's own
	if err := h.attach(b, 0); err != nil {
		t.Fatal(err)
	}
	h.progress(b, at(60), at(50))
	p := h.Progress()
	if p != (Progress{Attached: true, Applied: 80, Synced: 50, Own: true, OwnSynced: 50, Locals: 1}) {
		t.Errorf("two stores: %+v", p)
	}
	h.progress(a, at(1000), at(1000)) // more than was delivered
	if p := h.Progress(); p.Applied != 100 {
		t.Errorf("applied %d of 100", p.Applied)
	}
	// The own store holds the log also while it is away; one that lost its disk holds
	// it all.
	h.detach(b)
	h.leave(b, nil)
	if p := h.Progress(); p != (Progress{Attached: true, Applied: 100, Synced: 50}) {
		t.Errorf("one away: %+v", p)
	}
	h.enter(b, 0)
	if p := h.Progress(); p.Synced != 0 {
		t.Errorf("one that is to be filled: %+v", p)
	}
	if err := h.attach(b, 0); err != nil {
		t.Fatal(err)
	}
	if p := h.Progress(); p.Synced != 0 {
		t.Errorf("one empty again: %+v", p)
	}
	h.detach(a)
	h.detach(b)
	if p := h.Progress(); p.Attached || p.Applied != 0 {
		t.Errorf("none attached: %+v", p)
	}
}

// TestAwaitedStore: what the own store has is heard while its position is still
// ahead of the log.
func TestAwaitedStore(t *testing.T) {
	log := raft.NewMemoryStorage()
	h := newHub(log, 0)
	said := make(chan struct{}, 1)
	h.attached = func() { said <- struct{}{} }
	fill(t, log, h, entries(1, 1, 10, 10))
	h.Await(50)
	if first, err := h.First(); first != 51 || err != nil {
		t.Errorf("begins at %d, %v", first, err)
	}
	if _, _, err := h.next(10); !errors.Is(err, errs.ErrLogTruncated) {
		t.Errorf("a store that follows: %v", err)
	}
	at := func(i uint64) logid.ID { return logid.ID{Epoch: 1, Index: logid.Index(i), Term: 1} }
	if err := h.locate(context.Background(), storeAt(at(49))); !errors.Is(err, errs.ErrLogTruncated) {
		t.Errorf("a store that has less: %v", err)
	}
	own := &stream{hub: h, name: "own", wake: make(chan struct{}, 1)}
	h.enter(own, 49)
	found := make(chan error, 1)
	go func() { found <- h.locate(context.Background(), storeAt(at(60))) }()
	h.progress(own, at(60), at(60))
	<-said
	if p := h.Progress(); p.OwnSynced != 60 || p.Synced != 0 {
		t.Errorf("%+v", p)
	}
	// The snapshot is taken, and the log goes on.
	err := log.ApplySnapshot(&raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: new(uint64(50)), Term: new(uint64(1))}})
	if err != nil {
		t.Fatal(err)
	}
	h.Await(0)
	h.Restart(50)
	fill(t, log, h, entries(1, 51, 70, 10))
	if err := <-found; err != nil {
		t.Error(err)
	}
	if batch, _, err := h.next(60); err != nil || len(batch) != 10 {
		t.Errorf("then %d entries, %v", len(batch), err)
	}
}

// Neither a restored nor an empty store may start on a seeded log that a quorum has not accepted.
func TestUnconfirmedSeedKeepsStoresWaiting(t *testing.T) {
	for name, c := range map[string]struct {
		store   logid.ID
		confirm func(*Hub)
		want    error
	}{
		"restored store":        {logid.ID{Epoch: 2}, func(h *Hub) { h.SetState(State{History: 5}) }, nil},
		"empty store":           {logid.ID{}, func(h *Hub) { h.SetState(State{History: 5}) }, errs.ErrLogTruncated},
		"empty store, snapshot": {logid.ID{}, func(h *Hub) { h.Await(100) }, errs.ErrLogTruncated},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := newHub(raft.NewMemoryStorage(), 0)
			h.id.Epoch, h.id.Origin = 2, 2
			h.SetState(State{Unconfirmed: true})
			if err := h.locate(t.Context(), storeAt(c.store)); !errors.Is(err, errs.ErrNotReady) {
				t.Errorf("%s, unconfirmed: %v", name, err)
			}
			located := make(chan error)
			go func() { located <- h.locate(t.Context(), storeAt(c.store)) }()
			synctest.Wait()
			c.confirm(h)
			if err := <-located; !errors.Is(err, c.want) {
				t.Errorf("%s, confirmed: %v, want %v", name, err, c.want)
			}
		})
	}
}

// store is the server's end of a Deliver stream. Send blocks until the test receives the response.
type store struct {
	consensuspb.Consensus_DeliverServer
	responses chan *consensuspb.DeliverResponse
}

func (s store) Send(r *consensuspb.DeliverResponse) error {
	s.responses <- r
	return nil
}

func TestRingKeepsOnlyWhatAStreamStillNeeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := raft.NewMemoryStorage()
		h := newHub(log, 0)
		var stores [2]store
		for i := range stores {
			stores[i].responses = make(chan *consensuspb.DeliverResponse)
			s := &stream{hub: h, name: fmt.Sprint(i), grpc: stores[i], wake: make(chan struct{}, 1)}
			if err := h.attach(s, 0); err != nil {
				t.Fatal(err)
			}
			go func() { _ = s.send(t.Context(), 0, nil) }()
		}
		synctest.Wait()
		drain := func(s store) {
			for synctest.Wait(); ; synctest.Wait() {
				select {
				case <-s.responses:
				default:
					return
				}
			}
		}
		fill(t, log, h, entries(1, 1, 10, 10))
		drain(stores[0])
		fill(t, log, h, entries(1, 11, 20, 10))
		if n := len(h.mu.ring); n != 20 {
			t.Errorf("the ring has %d entries while a store has taken none, want 20", n)
		}
		drain(stores[0])
		drain(stores[1])
		fill(t, log, h, entries(1, 21, 23, 10))
		drain(stores[0])
		drain(stores[1])
		if n := len(h.mu.ring); n != 3 {
			t.Errorf("the ring has %d entries, want the last 3", n)
		}
	})
}
