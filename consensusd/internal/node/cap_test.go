package node_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

const (
	capBytes   = 256 << 10
	capPayload = 4 << 10
)

func smallCap(c *node.Config) {
	c.LogBytesMax, c.LogLagBytes, c.LogTailBytes, c.LogTailEntries = capBytes, capBytes/4, capBytes/8, 10
}

// capped is a world whose logs soon reach their cap.
type capped struct {
	*world
	synced uint64 // the most that the stores of a quorum ever had
}

func newCapped(t *testing.T, seed uint64, edit func(*node.Config)) *capped {
	c := &capped{world: newWorld(t, seed, 3, edit)}
	c.listed()
	return c
}

// pass ticks, and holds that no log dropped what no quorum of stores ever had, and
// that every entry is on the disks of a quorum, in a log or a store.
func (c *capped) pass() {
	c.t.Helper()
	c.tick()
	var synced []int
	for _, m := range c.machines {
		synced = append(synced, m.store.synced)
	}
	slices.Sort(synced)
	c.synced = max(c.synced, uint64(synced[len(synced)/2]))
	lacks := make(map[uint64]uint64) // an entry, and who has it neither way
	for _, m := range c.machines {
		snap, err := m.log.Snapshot()
		if err != nil {
			c.t.Fatal(err)
		}
		// A snapshot was never entries here.
		if m.first() > max(c.synced, snap.GetMetadata().GetIndex())+1 {
			c.t.Fatalf("member %d dropped entries up to %d, the stores of a quorum have %d", m.id, m.first()-1, c.synced)
		}
		for i := uint64(m.store.synced) + 1; i < m.first(); i++ {
			if lacks[i] != 0 {
				c.t.Fatalf("entry %d is nowhere on members %d and %d", i, lacks[i], m.id)
			}
			lacks[i] = m.id
		}
	}
}

// write proposes for some ticks, and returns how many proposals were taken and
// whether the last was refused for the logs' size.
func (c *capped) write(ticks int) (taken int, full bool) {
	c.t.Helper()
	for range ticks {
		if lead := c.leader(); lead != nil {
			for range 4 {
				err := lead.node.Offer(append(fmt.Appendf(nil, "%d-%d", c.now, taken), make([]byte, capPayload)...))
				full = errors.Is(err, errs.ErrTooManyRequests)
				if err == nil {
					taken++
				}
			}
		}
		c.pass()
	}
	return taken, full
}

// lazily makes stores sync only when told, or all by themselves again.
func (c *capped) lazily(lazy bool) {
	for _, m := range c.machines {
		if m.store.lazy = lazy; !lazy {
			m.store.sync()
		}
	}
}

func TestLogsAtTheirCapKeepWhatNoQuorumHas(t *testing.T) {
	c := newCapped(t, 1, smallCap)
	if _, full := c.write(100); full {
		t.Fatal("refused while stores sync")
	}
	c.lazily(true)
	if _, full := c.write(100); !full {
		t.Fatal("the logs grow without an end")
	}
	for _, m := range c.machines {
		if size := m.log.Size(); size > capBytes+capBytes/4 {
			t.Errorf("the log of member %d has %d bytes", m.id, size)
		}
	}
	// One store is no quorum.
	c.machines[0].store.sync()
	if taken, full := c.write(2 * electionTicks); taken > 0 || !full {
		t.Errorf("with one store that synced %d proposals were taken", taken)
	}
	c.machines[1].store.sync()
	if taken, full := c.write(10); taken == 0 || full {
		t.Errorf("with two stores that synced %d proposals were taken, the last refused: %v", taken, full)
	}
	c.lazily(false)
	if _, full := c.write(100); full {
		t.Error("refused while stores sync again")
	}
}

// A store that never syncs costs its own member's log, which goes on without it, and
// nobody a proposal.
func TestOneLazyStoreHoldsUpNobody(t *testing.T) {
	c := newCapped(t, 1, smallCap)
	for _, m := range c.machines { // each in turn, the leader's too
		m.store.lazy = true
		if taken, full := c.write(100); full || taken != 400 {
			t.Errorf("with member %d's store not syncing %d of 400 proposals were taken", m.id, taken)
		}
		m.store.lazy = false
		m.store.sync()
	}
}

// The leader's own log has room, but not each follower's.
func TestAnyFullLogRefuses(t *testing.T) {
	var small uint64
	c := newCapped(t, 1, func(cfg *node.Config) {
		smallCap(cfg)
		if cfg.ID.Member == small {
			cfg.LogBytesMax /= 2
		}
	})
	lead := c.waitLeader()
	follower := c.machines[lead.id%3]
	small = follower.id
	follower.crash()
	follower.start(nil)
	c.write(electionTicks)
	c.lazily(true)
	if _, full := c.write(100); !full || lead.log.Size() > 3*capBytes/4 {
		t.Errorf("refused: %v, with %d bytes in the leader's log and %d in the small one", full, lead.log.Size(), follower.log.Size())
	}
	follower.crash() // it is not waited for
	if _, full := c.write(electionTicks + 2); full {
		t.Error("refused for a member that is down")
	}
}

// Whatever stores say, no log drops what a quorum of them never had, and once they
// are well writes go on.
func TestCapWhateverStoresSay(t *testing.T) {
	seeds := uint64(25)
	if testing.Short() {
		seeds = 10
	}
	for seed := range seeds {
		c := newCapped(t, seed, smallCap)
		for range 40 {
			m := c.machines[c.rng.IntN(3)]
			switch c.rng.IntN(6) {
			case 0, 1:
				m.store.lazy = !m.store.lazy
			case 2:
				m.store.sync()
			case 3:
				m.store.gone = !m.store.gone
			case 4:
				if m.up() {
					m.crash()
				} else {
					m.start(nil)
				}
			case 5:
				c.lazily(true)
			}
			c.write(c.rng.IntN(12))
		}
		for _, m := range c.machines {
			if m.store.gone = false; !m.up() {
				m.start(nil)
			}
		}
		c.lazily(false)
		c.until(fmt.Sprintf("seed %d: writes go on", seed), 10*electionTicks, func() bool {
			taken, full := c.write(1)
			return taken > 0 && !full
		})
	}
}
