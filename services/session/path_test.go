package session

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

const mib = 1 << 20

// flood keeps a window full of commands of 512 KiB for a time. Each payload commits after its transmission at the given
// rate and the latency. flood returns the most bytes that were in flight in the second half of the time.
func (d *driven) flood(latency time.Duration, bytesPerSecond int, duration time.Duration) (inflightMax int) {
	body := make([]byte, 512<<10)
	transmission := time.Duration(len(body)) * time.Second / time.Duration(bytesPerSecond)
	var linkFree time.Time
	var commits []time.Time
	for began := time.Now(); time.Since(began) < duration; {
		for d.queued() < 100 {
			d.enqueueLocked(d.newCall(logpb.Command_PUT, body))
		}
		for range d.runSender() {
			linkFree = time.Now().Add(max(time.Until(linkFree), 0) + transmission)
			commits = append(commits, linkFree.Add(latency))
		}
		if time.Since(began) > duration/2 {
			inflightMax = max(inflightMax, d.mu.inflightBytes)
		}
		time.Sleep(time.Until(commits[0]))
		commits = commits[1:]
		d.receive(drivenID, []*storepb.Outcome{{Seq: d.mu.first}})
	}
	return inflightMax
}

func TestWindowFollowsThePathAndNotTheBacklog(t *testing.T) {
	for _, c := range []struct {
		name           string
		latency        time.Duration
		bytesPerSecond int
		least, most    int
	}{
		{"a short path keeps four payloads", time.Millisecond, 100 * mib, 2 * mib, 3 * mib},
		{"a slow disk", 20 * time.Millisecond, 20 * mib, 2 * mib, 7 * mib},
		{"a long and narrow path", 400 * time.Millisecond, 10 * mib, 4 * mib, 16 * mib},
		{"a long and wide path reaches InflightBytesMax", 400 * time.Millisecond, 1000 * mib, 31 * mib, 32 * mib},
	} {
		synctest.Test(t, func(t *testing.T) {
			// The first commit of newDriven takes no time, so the path gets longer under a constant backlog.
			got := newDriven(t).flood(c.latency, c.bytesPerSecond, 6*baseLifetime)
			if got < c.least || got > c.most {
				t.Errorf("%s: %d bytes in flight, want %d to %d", c.name, got, c.least, c.most)
			}
		})
	}
}

func TestCommitTimeCountsFromTheFirstSend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDriven(t)
		time.Sleep(2 * baseLifetime)
		d.propose()
		time.Sleep(time.Second)
		d.setStream(d)
		d.runSender()
		d.complete()
		if d.windowBytes() == 0 {
			t.Error("the path counts as short after a resent command has completed at once")
		}
	})
}

func TestSmallCommandsAreBatchedBehindABacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDriven(t)
		time.Sleep(2 * baseLifetime)
		for _, c := range []struct {
			commitTime time.Duration
			sent       int
		}{{20 * time.Millisecond, 10}, {40 * time.Millisecond, d.config.InflightPayloadsMax}} {
			d.propose()
			d.runSender()
			time.Sleep(c.commitTime)
			d.complete()
			for range 10 {
				d.propose()
				d.runSender()
			}
			if got := d.mu.payloads.Len(); got != c.sent {
				t.Errorf("%d payloads in flight after a commit of %v, want %d", got, c.commitTime, c.sent)
			}
			time.Sleep(c.commitTime)
			d.complete()
		}
	})
}
