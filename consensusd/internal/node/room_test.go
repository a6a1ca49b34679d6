package node_test

import (
	"errors"
	"testing"

	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

const smallRoom = 512 << 10

// newRoomy returns a cluster whose configuration would let the logs outgrow any small disk, and its members by role.
func newRoomy(t *testing.T) (c *capped, lead, follower, third *machine) {
	c = newCapped(t, 1, func(cfg *node.Config) {
		cfg.LogLagBytes = 1 << 29
		cfg.LogTailBytes = 1 << 27
		cfg.LogTailEntries = 10_000
		cfg.AppendBytesMax = 4 * capPayload
	})
	lead = c.waitLeader()
	others := c.followers(lead)
	return c, lead, others[0], others[1]
}

// writeWithin writes for some ticks, and fails if a log exceeds a part of its room. It returns the refused ticks.
func (c *capped) writeWithin(ticks int, part float64) (refused int) {
	c.t.Helper()
	for range ticks {
		_, full := c.write(1)
		if full {
			refused++
		}
		for _, m := range c.machines {
			if float64(m.log.Size()) > part*float64(m.log.DiskBytes) {
				c.t.Fatalf("the log of member %d has %d bytes on a disk of %d", m.id, m.log.Size(), m.log.DiskBytes)
			}
		}
	}
	return refused
}

func (c *capped) awaitCaughtUp(m, lead *machine) {
	c.t.Helper()
	commit := lead.node.Commit()
	c.until("the member has caught up", 30*electionTicks, func() bool { return uint64(m.store.synced) >= commit })
}

func TestStoppedMemberCostsOnlyAQuarterOfEachDisk(t *testing.T) {
	for _, small := range []string{"leader", "follower"} {
		t.Run(small, func(t *testing.T) {
			c, lead, follower, stopped := newRoomy(t)
			map[string]*machine{"leader": lead, "follower": follower}[small].log.DiskBytes = smallRoom
			stopped.crash()
			refused := c.writeWithin(100, 0.3)
			if refused > 0 {
				t.Errorf("proposals were refused in %d ticks", refused)
			}
			stopped.start(nil)
			c.awaitCaughtUp(stopped, lead)
		})
	}
}

func TestStateTransferThatOutlastsTheRoomIsRepeated(t *testing.T) {
	c, lead, _, copying := newRoomy(t)
	lead.log.DiskBytes = smallRoom
	copying.crash()
	c.writeWithin(30, 0.3)
	c.noFills = true
	copying.start(nil)
	refused := c.writeWithin(100, 0.3)
	if refused > 0 || copying.store.awaited == 0 {
		t.Errorf("proposals were refused in %d ticks, and the store waits for index %d", refused, copying.store.awaited)
	}
	c.noFills = false
	c.awaitCaughtUp(copying, lead)
	c.until("the log follows", 10*electionTicks, func() bool { return copying.node.Commit() == lead.node.Commit() })
}

func TestSmallDiskCatchesUpWithALongLog(t *testing.T) {
	for _, neededForQuorum := range []bool{false, true} {
		c, lead, follower, small := newRoomy(t)
		small.log.DiskBytes = smallRoom
		small.crash()
		c.write(100)
		if neededForQuorum { // the next leader commits nothing before the small log has caught up
			follower.crash()
			lead.crash()
			lead.start(nil)
		}
		small.start(nil)
		c.until("the member has caught up", 30*electionTicks, func() bool {
			if small.log.Size() > smallRoom*7/8 {
				t.Fatalf("the log has %d bytes", small.log.Size())
			}
			return c.leader() != nil && small.node.Commit() == lead.node.Commit()
		})
	}
}

func TestWritesThatOutrunTheCheckpointsAreRefused(t *testing.T) {
	c, lead, _, _ := newRoomy(t)
	for _, m := range c.machines {
		m.log.DiskBytes = smallRoom
	}
	c.lazily(true)
	var err error
	for i := 0; err == nil && i < smallRoom/capPayload; i++ { // within one tick, and before any write
		err = lead.node.Offer(make([]byte, capPayload))
	}
	if !errors.Is(err, errs.ErrTooManyRequests) {
		t.Fatalf("the last proposal returned %v", err)
	}
	c.writeWithin(20, 0.55)
	c.lazily(false)
	c.writeWithin(electionTicks, 0.55)
	refused := c.writeWithin(50, 0.3)
	if refused > 0 {
		t.Errorf("proposals were refused in %d ticks after the checkpoints", refused)
	}
}

func TestOneEntryDoesNotKeepALogFull(t *testing.T) {
	c, lead, _, _ := newRoomy(t)
	lead.log.DiskBytes = smallRoom
	err := lead.node.Offer(make([]byte, smallRoom*5/8))
	if err != nil {
		t.Fatal(err)
	}
	c.run(electionTicks)
	err = lead.node.Offer([]byte("next"))
	if err != nil {
		t.Errorf("the next proposal returned %v", err)
	}
}

// A deposed leader's log is full of uncommitted entries, which no truncation frees.
func TestFullLogOfADeposedLeaderStopsNobody(t *testing.T) {
	for _, needsCopy := range []bool{false, true} {
		c, old, follower, third := newRoomy(t)
		old.log.DiskBytes = smallRoom
		if needsCopy {
			follower.log.DiskBytes = smallRoom
			third.log.DiskBytes = smallRoom
		}
		c.cut = func(from, to uint64) bool { return from == old.id || to == old.id }
		err := old.node.Offer(make([]byte, smallRoom*7/8))
		if err != nil {
			t.Fatal(err)
		}
		c.run(5 * electionTicks)
		c.write(50)
		c.cut = nil
		c.noFills = true
		c.write(5 * electionTicks)
		taken, _ := c.write(electionTicks)
		if taken != 4*electionTicks {
			t.Errorf("copy: %t: %d proposals were taken", needsCopy, taken)
		}
		c.noFills = false
		c.awaitCaughtUp(old, c.waitLeader())
	}
}

// A follower's log is closed with an entry whose commit it has missed. The next leader probes it with further entries.
func TestClosedLogFollowsTheNextLeader(t *testing.T) {
	for name, neededForQuorum := range map[string]bool{"the others have a quorum": false, "the quorum needs it": true} {
		t.Run(name, func(t *testing.T) {
			c, old, third, small := newRoomy(t)
			small.log.DiskBytes = smallRoom
			if neededForQuorum {
				third.crash()
			}
			c.cut = func(_, to uint64) bool { return to == old.id }
			for _, bytes := range []int{smallRoom * 13 / 16, 1} {
				err := old.node.Offer(make([]byte, bytes))
				if err != nil {
					t.Fatal(err)
				}
				c.run(1)
			}
			if small.log.Size() < smallRoom*3/4 {
				t.Fatalf("the log has only %d bytes", small.log.Size())
			}
			old.crash()
			c.cut = nil
			old.start(nil)
			c.run(10 * electionTicks)
			c.write(electionTicks)
			taken, _ := c.write(electionTicks)
			if taken != 4*electionTicks {
				t.Fatalf("%d proposals were taken", taken)
			}
			c.awaitCaughtUp(small, c.waitLeader())
		})
	}
}

func TestFollowerWithoutRoomStopsNobody(t *testing.T) {
	c, lead, _, small := newRoomy(t)
	small.log.DiskBytes = smallRoom
	c.lazily(true)
	refused := c.writeWithin(100, 0.8)
	if refused > 0 {
		t.Errorf("proposals were refused in %d ticks", refused)
	}
	c.lazily(false)
	c.awaitCaughtUp(small, lead)
}

// After a state transfer, the store waits for its log. That log needs the store's progress to make room.
func TestFullLogCatchesUpWithItsStore(t *testing.T) {
	c, lead, third, small := newRoomy(t)
	small.log.DiskBytes = smallRoom
	small.crash()
	c.write(100)
	small.store.fill(c.world, 0)
	small.store.waits = true
	third.crash()
	lead.crash()
	lead.start(nil)
	small.start(nil)
	c.until("the log has caught up", 30*electionTicks, func() bool {
		return c.leader() != nil && small.node.Commit() == lead.node.Commit()
	})
}
