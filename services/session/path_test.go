package session

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

const mib = 1 << 20

// bottleneck is a link or a disk that transmits the payloads of all sessions one after another.
type bottleneck struct {
	latency        time.Duration
	bytesPerSecond int

	mu   sync.Mutex
	free time.Time
}

// commit returns the time at which a payload commits that is sent now.
func (b *bottleneck) commit(bytes int) time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	transmission := time.Duration(bytes) * time.Second / time.Duration(b.bytesPerSecond)
	b.free = time.Now().Add(max(time.Until(b.free), 0) + transmission)
	return b.free.Add(b.latency)
}

// flood keeps a window full of commands of 512 KiB for a time. It returns the most bytes that were in flight in the second
// half of the time.
func (d *driven) flood(b *bottleneck, duration time.Duration) (inflightMax int) {
	body := make([]byte, 512<<10)
	var commits []time.Time
	for began := time.Now(); time.Since(began) < duration; {
		for d.queued() < 100 {
			d.enqueueLocked(d.newCall(logpb.Command_PUT, body))
		}
		for range d.runSender() {
			commits = append(commits, b.commit(len(body)))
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
			got := newDriven(t).flood(&bottleneck{latency: c.latency, bytesPerSecond: c.bytesPerSecond}, 6*baseLifetime)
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

func TestWindowDoesNotFollowTheBacklogOfOtherSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := &bottleneck{latency: time.Millisecond, bytesPerSecond: 50 * mib}
		var floods sync.WaitGroup
		for range 3 {
			d := newDriven(t)
			floods.Go(func() {
				got := d.flood(disk, 8*baseLifetime)
				if got > 8*mib {
					t.Errorf("%d bytes in flight", got)
				}
			})
			time.Sleep(3 * time.Second) // synctest's clock
		}
		floods.Wait()
	})
}

func TestCommitAcrossAnOutageHardlyDelaysLaterPayloads(t *testing.T) {
	var p path
	now := time.Now()
	p.observe(payload{sentAt: now.Add(-5 * time.Minute)}, now)
	if got := p.spacing(); got > 25*time.Millisecond {
		t.Errorf("payloads are sent %v apart", got)
	}
}
