package consensusd_test

import (
	"errors"
	"testing"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// What builds on the history of an earlier epoch is not taken in a later one.
func TestProposalsOfAnotherEpochAreRefused(t *testing.T) {
	c := newCluster(t, 1)
	m := c.leader()
	propose(t, m, "a")
	m.halt()
	if _, err := consensusd.ForceNewCluster(m.cfg.DataDir, nil, discard); err != nil {
		t.Fatal(err)
	}
	m.start()
	c.leader()
	for epoch, want := range map[uint64]error{1: errs.ErrNotLeader, 3: errs.ErrNotLeader, 2: nil} {
		stream, err := m.client().Propose(c.ctx)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := stream.Recv(); err != nil {
			t.Fatal(err)
		}
		payload := string(rune('0' + epoch))
		if err := stream.Send(&consensuspb.ProposeRequest{Payloads: [][]byte{[]byte(payload)}, Epoch: epoch}); err != nil {
			t.Fatal(err)
		}
		if want == nil {
			c.eventually("delivery", func() bool { return m.store.has(payload) })
		} else if _, err := stream.Recv(); !errors.Is(err, want) || m.store.has(payload) {
			t.Errorf("epoch %d: %v", epoch, err)
		}
	}
}

func TestCallerOfAnotherLeadershipCannotPropose(t *testing.T) {
	c := newCluster(t, 1)
	m := c.leader()
	current := logid.LineageFromProto(m.status().Lineage).Begun()
	first, term := current.Last()
	for name, stated := range map[string]struct {
		log  logid.Lineage
		want error
	}{
		"no lineage":                     {},
		"the current leadership":         {log: current},
		"another leadership of the term": {logid.LineageAt(logid.ID{Index: first, Term: term, Leadership: 2}), errs.ErrNotLeader},
	} {
		stream, err := m.client().Propose(stated.log.Outgoing(c.ctx))
		if err == nil {
			_, err = stream.Recv()
		}
		if !errors.Is(err, stated.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
