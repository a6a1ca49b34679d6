package consensusd_test

import (
	"context"
	"errors"
	"testing"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// offer presents a store to a member, and returns the first response.
func offer(t *testing.T, m *member, store *consensuspb.DeliverStart) (*consensuspb.DeliverResponse, error) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stream, err := m.client().Deliver(ctx)
	if err != nil {
		t.Fatal(err)
	}
	store.Store = "offered"
	err = stream.Send(&consensuspb.DeliverRequest{Start: store})
	if err != nil {
		t.Fatal(err)
	}
	return stream.Recv()
}

// restoredStore describes a store that has applied no entry. The seed 0 stands for a store of release 0.5.0 or older.
func restoredStore(seed uint64) *consensuspb.DeliverStart {
	store := &consensuspb.DeliverStart{After: logid.ID{Epoch: 2}.Proto()}
	if seed != 0 {
		store.Origin = logid.Origin{Epoch: 2, Seed: seed}.Proto()
	}
	return store
}

func TestLogThatBeganEmptyRefusesRestoredStores(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	m := c.leader()
	propose(t, m, "a")
	refuses := func(log string) {
		t.Helper()
		for _, seed := range []uint64{0, 5} {
			_, err := offer(t, m, restoredStore(seed))
			if !errors.Is(err, errs.ErrLogMismatch) {
				t.Errorf("the %s log answers a store of the seed %d with %v", log, seed, err)
			}
		}
	}
	refuses("first")
	first, err := offer(t, m, &consensuspb.DeliverStart{})
	if err != nil || first.Origin.GetEpoch() != 1 {
		t.Errorf("an empty store gets %v, %v", first, err)
	}

	// The forced recovery gives the log the epoch of a restored store.
	for range 2 {
		m.halt()
		_, err = consensusd.ForceNewCluster(m.cfg.DataDir, restoredStore(5), discard)
		if err == nil {
			t.Fatal("a forced recovery has accepted a restored store")
		}
		_, err = consensusd.ForceNewCluster(m.cfg.DataDir, nil, discard)
		if err != nil {
			t.Fatal(err)
		}
		m.start()
		propose(t, c.leader(), "b")
		refuses("recovered")
	}
}

// The lost log may have begun with restored data, and the log in its place has begun empty.
func TestRepairedLogAcceptsTheOriginOfItsStore(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	m := c.leader()
	propose(t, m, "a")
	m.halt()
	m.wipe(nothing)
	m.start()
	err := <-m.ended
	if !errors.Is(err, errs.ErrLogLost) {
		t.Fatal(err)
	}
	m.clear()
	_, err = consensusd.RepairLog(m.cfg.DataDir, m.store.describe(), discard, nil)
	if err != nil {
		t.Fatal(err)
	}
	m.start()
	propose(t, c.leader(), "b")
	store := restoredStore(5)
	_, err = offer(t, m, store)
	if !errors.Is(err, errs.ErrLogMismatch) {
		t.Errorf("a store that has applied no entry gets %v", err)
	}
	store.After = m.store.position().Proto()
	_, err = offer(t, m, store)
	if err != nil {
		t.Errorf("the store from which the log continues gets %v", err)
	}
}
