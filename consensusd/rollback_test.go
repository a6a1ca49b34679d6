package consensusd_test

import (
	"errors"
	"os"
	"slices"
	"testing"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// rolledBack returns a stopped single member whose store has "a", "b" and "c", and whose log has only "a".
func rolledBack(t *testing.T) (*cluster, *member) {
	c := newCluster(t, 1)
	m := c.leader()
	propose(t, m, "a")
	m.halt()
	older := t.TempDir()
	if err := os.CopyFS(older, os.DirFS(m.cfg.DataDir)); err != nil {
		t.Fatal(err)
	}
	m.start()
	propose(t, c.leader(), "b", "c")
	m.halt()
	m.cfg.DataDir = older
	return c, m
}

func repairKeepsTheStore(t *testing.T, c *cluster, m *member) {
	at := m.store.position()
	if r, err := consensusd.RepairLog(m.cfg.DataDir, &consensuspb.DeliverStart{After: at.Proto()}, discard, nil); err != nil || r.Damage == nil || r.Last != uint64(at.Index) {
		t.Fatalf("RepairLog returned %+v, %v; the store is at %v", r, err, at)
	}
	m.start()
	propose(t, c.leader(), "d")
	if got := m.store.payloads(); !slices.Equal(got, []string{"a", "b", "c", "d"}) {
		t.Errorf("the store has %q", got)
	}
}

func TestRolledBackLogStopsTheMember(t *testing.T) {
	t.Parallel()
	c, m := rolledBack(t)
	m.start()
	if err := <-m.ended; !errors.Is(err, errs.ErrLogLost) {
		t.Fatalf("Run returned %v", err)
	}
	m.clear()
	m.mustNotStart()
	repairKeepsTheStore(t, c, m)
}

func TestRepairFindsARolledBackLog(t *testing.T) {
	t.Parallel()
	c, m := rolledBack(t)
	repairKeepsTheStore(t, c, m)
}

// Only the peers can reveal these losses, and they forget a rollback when they restart.
func TestLossThatPeersRevealOutlastsARestart(t *testing.T) {
	t.Parallel()
	for _, loss := range []string{"rolled back", "emptied"} {
		t.Run(loss, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 3)
			c.awaitVoters(3)
			m := c.members[(slices.Index(c.members, c.leader())+1)%3]
			rollBack := m.save()
			c.replicate("a")
			c.replicate("b")
			m.halt()
			rightLog, rightStore := t.TempDir(), m.store
			m.must(os.CopyFS(rightLog, os.DirFS(m.cfg.DataDir)))
			m.empty() // an empty store has no receipt that could reveal the loss
			if loss == "rolled back" {
				rollBack()
			}
			m.start()
			c.eventually("the member ends", func() bool { return len(m.ended) > 0 })
			if err := <-m.ended; !errors.Is(err, errs.ErrLogLost) {
				t.Fatalf("Run returned %v", err)
			}
			m.clear()
			m.mustNotStart()
			for dir, lost := range map[string]bool{m.cfg.DataDir: true, rightLog: false} {
				info, err := consensusd.InspectLog(dir, discard, nil)
				if err != nil || info.Lost != lost {
					t.Errorf("InspectLog returned Lost=%t, %v, want %t", info.Lost, err, lost)
				}
			}

			m.cfg.DataDir, m.store = rightLog, rightStore
			m.start()
			c.replicate("c")
		})
	}
}
