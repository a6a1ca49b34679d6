package consensusd_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// storeWaitMax is the documented limit of the wait for the local store.
const storeWaitMax = 30 * time.Second

// openingStore is a store that reports its receipt, and does not read the log yet.
type openingStore struct {
	storepb.UnimplementedReceiptsServer
	receipt *consensuspb.Receipt
}

func (s openingStore) Get(context.Context, *storepb.GetReceiptRequest) (*consensuspb.Receipt, error) {
	return s.receipt, nil
}

// bareQuorum returns two stopped members of a stopped cluster of three. The first has acknowledged an entry that the
// second lacks. The store of the first does not connect until its channel begins is closed.
func bareQuorum(t *testing.T, rolledBack bool) (c *cluster, m, behind *member) {
	c = newCluster(t, 3)
	c.awaitVoters(3)
	lead := slices.Index(c.members, c.leader())
	m, behind = c.members[(lead+1)%3], c.members[(lead+2)%3]
	rollBack := m.save()
	c.replicate("a")
	behind.halt()
	propose(t, c.leader(), "b")
	c.eventually("delivery", func() bool { return m.store.has("b") })
	c.stopAll()
	if rolledBack {
		rollBack()
	}
	m.store.begins = make(chan struct{})
	return c, m, behind
}

// serveReceipt makes the member's store respond to requests for its receipt.
func (m *member) serveReceipt() {
	m.cfg.Members = slices.Clone(m.cfg.Members)
	row := &m.cfg.Members[slices.Index(m.cluster.members, m)]
	row.Store = m.addr + "-store"
	server := m.cluster.fabric.Server(row.Store)
	storepb.RegisterReceiptsServer(server, openingStore{receipt: m.store.receipt()})
	m.cluster.t.Cleanup(server.Stop)
}

// requireLost waits until the member has stopped and recorded the loss, and checks that it has elected nobody.
func requireLost(t *testing.T, m, behind *member) {
	m.cluster.eventually("the member ends", func() bool { return len(m.ended) > 0 })
	if err := <-m.ended; !errors.Is(err, errs.ErrLogLost) {
		t.Errorf("Run returned %v", err)
	}
	m.clear()
	m.mustNotStart()
	if st := behind.status(); st.Leader != 0 {
		t.Errorf("the rolled-back member has helped to elect %x", st.Leader)
	}
}

func TestRolledBackLogWaitsForALateStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, m, behind := bareQuorum(t, true)
		behind.start()
		m.start()
		time.Sleep(storeWaitMax - time.Second)
		close(m.store.begins)
		requireLost(t, m, behind)
	})
}

func TestStoreThatIsStillOpeningRevealsARollback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, m, behind := bareQuorum(t, true)
		m.serveReceipt()
		behind.start()
		m.start()
		requireLost(t, m, behind)
	})
}

func TestStoreDelaysTheVoteOnlyWhileItIsDown(t *testing.T) {
	const election = 5 * electionTimeout
	for state, wait := range map[string]time.Duration{"connected": 0, "opening": 0, "down": storeWaitMax} {
		t.Run(state, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, m, behind := bareQuorum(t, false)
				switch state {
				case "connected":
					close(m.store.begins)
				case "opening":
					m.serveReceipt()
				}
				began := time.Now()
				behind.start()
				m.start()
				c.leader()
				if took := time.Since(began); took < wait || took > wait+election {
					t.Errorf("the election took %v, want a wait of %v", took, wait)
				}
			})
		})
	}
}
