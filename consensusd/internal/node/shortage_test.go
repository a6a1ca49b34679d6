package node_test

import (
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/consensusd/internal/node"
)

const (
	mib       = 1 << 20
	largeDisk = 1 << 40
)

// expectShortages fails unless each text contains the wanted part. An empty part requires an empty text.
func (m *machine) expectShortages(wantLog, wantWrites string) {
	m.world.t.Helper()
	matches := func(text, want string) bool { return strings.Contains(text, want) && (text == "") == (want == "") }
	log, writes := m.node.Shortages()
	if !matches(log, wantLog) || !matches(writes, wantWrites) {
		m.world.t.Fatalf("member %d reports %q and %q, want %q and %q", m.id, log, writes, wantLog, wantWrites)
	}
	observed, _ := m.node.Observe()
	if observed.WriteStall != writes {
		m.world.t.Fatalf("the observers of member %d see the stall %q, want %q", m.id, observed.WriteStall, writes)
	}
}

func TestNearlyFullDiskIsReported(t *testing.T) {
	c, _, follower, _ := newRoomy(t)
	c.write(200) // 3 MiB
	for _, disk := range []struct {
		size, free uint64
		want       string
	}{
		{largeDisk, 100 * mib, "only 103 MiB"},
		{largeDisk, 126 * mib, ""},
		{64 * mib, 3 * mib, "only 6 MiB"},
		{64 * mib, 60 * mib, ""},
		{8 * mib, 0, "only 0 MiB"},
		{1<<63 - 1, 1<<63 - 1, ""},
	} {
		follower.node.SetSpace(t.Context(), disk.size, disk.free)
		c.tick()
		follower.expectShortages(disk.want, "")
	}
}

func TestLogThatIsNotTruncatedIsReported(t *testing.T) {
	c := newCapped(t, 1, smallCap)
	lead := c.waitLeader()
	c.lazily(true)
	for lead.log.Size() < capBytes*3/4 {
		c.write(1)
	}
	c.run(16 * electionTicks)
	lead.expectShortages("--log-bytes-max", "")
	c.write(8 * electionTicks)
	lead.expectShortages("--log-bytes-max", "log is full")
	c.followers(lead)[0].expectShortages("--log-bytes-max", "")
	c.lazily(false)
	c.until("a write is taken", electionTicks, func() bool {
		taken, _ := c.write(1)
		return taken > 0
	})
	lead.expectShortages("", "")
}

func TestWaitsForRegularCheckpointsAreNotReported(t *testing.T) {
	c := newCapped(t, 1, smallCap)
	lead := c.waitLeader()
	for range 5 {
		c.lazily(true)
		for range 5 * electionTicks {
			c.write(1)
			lead.expectShortages("", "")
		}
		c.lazily(false)
	}
}

func TestStalledMajorityIsReported(t *testing.T) {
	c, lead, follower, third := newRoomy(t)
	c.delay = func() int { return 1 } // each tick finds uncommitted entries
	third.stalled = true
	c.write(7 * electionTicks)
	lead.expectShortages("", "")
	c.delay = nil
	follower.stalled = true
	c.write(7 * electionTicks)
	lead.expectShortages("", "majority")
	follower.expectShortages("", "")
	follower.stalled = false
	c.write(2)
	lead.expectShortages("", "")
}

// setFree gives the log a disk of 64 MiB.
func (m *machine) setFree(free uint64) { m.node.SetSpace(m.world.t.Context(), 64*mib, free) }

// expectLeader waits until m leads, and fails if there is an election in the following minute.
func (c *capped) expectLeader(m *machine) {
	c.t.Helper()
	c.until("the expected member leads", 5*electionTicks, func() bool { return c.leader() == m })
	term := m.term()
	c.run(60 * electionTicks)
	if m.term() != term {
		c.t.Fatalf("the term went from %d to %d", term, m.term())
	}
}

func TestLeaderWithoutRoomYieldsOnlyToABetterMember(t *testing.T) {
	c, lead, follower, _ := newRoomy(t) // the third member reports no room, like release 0.6.0
	lead.setFree(3 * mib)
	follower.setFree(12 * mib)
	c.expectLeader(lead)

	lead.setFree(15 * mib)
	follower.setFree(17 * mib)
	c.expectLeader(lead)

	follower.store.gone = true
	follower.setFree(60 * mib)
	c.expectLeader(lead)

	follower.stalled = true
	c.write(1)
	follower.store.gone = false
	taken, _ := c.write(electionTicks)
	if taken != 4*electionTicks {
		t.Fatalf("%d proposals were taken beside a follower that is behind", taken)
	}
	follower.stalled = false
	c.expectLeader(follower)
}

func TestPriorityWaitsForRoom(t *testing.T) {
	c := newCapped(t, 1, func(cfg *node.Config) {
		if cfg.ID.Member == 3 {
			cfg.LeaderPriority = 1
		}
	})
	other := c.waitLeader()
	preferred := c.find(3)
	other.setFree(60 * mib)
	preferred.setFree(3 * mib)
	c.expectLeader(other)
	preferred.setFree(20 * mib)
	c.expectLeader(preferred)

	// The disk is not nearly full, but too small for the load.
	preferred.log.DiskBytes = smallRoom
	c.lazily(true)
	c.write(3 * electionTicks)
	c.lazily(false)
	c.expectLeader(other)
	preferred.setFree(60 * mib)
	c.expectLeader(preferred)
}
