package node_test

import (
	"strings"
	"testing"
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
