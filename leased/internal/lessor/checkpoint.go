package lessor

import (
	"sort"
	"time"

	"github.com/quartet-kv/quartet/leased/internal/expiry"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// The next primary counts a lease's time from its checkpoint, or anew if it has none. So that
// no number of changes gives it more than CheckpointInterval, what is left is written down
//
//   - half an interval after it was last renewed or inherited, which leaves the other half to
//     the next primaries, who do not know when that was;
//   - an interval after it may last have been renewed, if none of them stayed that long;
//   - again in every interval, for a lessor that starts later: the others count the time since.
//
// All that are due go together, one command at a time and no more than one per checkpointPause.

const (
	// checkpointPause is between two commands that write down remaining times.
	checkpointPause = 100 * time.Millisecond
	// foundShare is after which part of an interval a lessor writes down leases that it found at
	// its store, of which it cannot know for how long that was due.
	foundShare = 16
	// commandSlack is what a primary is given to begin, and to get what is due into the log.
	commandSlack = 2 * retryPause
	// primaciesMax bounds those that are remembered.
	primaciesMax = 1024
)

// checkpointing is the LEASE_CHECKPOINT that is under way, of either sort: it
// writes remaining times down, or it clears them for leases about to be renewed.
type checkpointing struct {
	underWay bool
	named    []*lease
	through  uint64        // the feed shows what became of named from this index on
	notYet   time.Duration // no other before, after one that failed
	writeAt  time.Duration // no remaining times before
}

// checkpointIn has a lease written down after d, unless it is gone by then.
func (m *machine) checkpointIn(l *lease, d time.Duration) {
	at := m.now + max(d, 0)
	if m.cfg.CheckpointInterval > 0 && l.queued.Queued() && at < l.queued.Due() {
		if l.checkpoint == nil {
			l.checkpoint = &expiry.Item[*lease]{Value: l}
		}
		m.checkpoints.Set(l.checkpoint, at)
	} else if l.checkpoint != nil {
		m.checkpoints.Remove(l.checkpoint)
	}
}

// checkpointEvery is the time from one checkpoint of a lease to the next. It begins short and
// doubles, so that lessors or stores that start again and again get to count half of their time.
func (m *machine) checkpointEvery() time.Duration {
	every := m.cfg.CheckpointInterval
	return min(max(m.served-m.feed.foundAt, every/foundShare), every)
}

// inheritedCheckpoint is after how long a lease that this primary inherits is to be written down.
func (m *machine) inheritedCheckpoint(l *lease) time.Duration {
	if l.remaining > 0 {
		return l.seen + m.checkpointEvery() - m.served
	}
	every := m.cfg.CheckpointInterval
	renewed, within := l.seen, every/2
	// A primary that stayed for this long has ended it or written it down, unless it was renewed.
	enough := min(every/2, seconds(l.ttl)+m.cfg.Grace) + commandSlack
	if ended, ok := m.primacies.lastOf(enough); ok {
		renewed = max(renewed, ended-enough)
	} else if l.seen <= m.feed.foundAt+every/foundShare {
		within = every / foundShare // a store that starts replays, so its first changes may be old, too
	}
	return min(renewed+every-m.served, within)
}

// primacies are those that a lessor has seen, by machine.served.
type primacies struct {
	began time.Duration // the present one
	over  []primacy     // each is later and shorter than the one before it
}

type primacy struct{ lasted, ended time.Duration }

// next notes that another primacy begins.
func (p *primacies) next(now time.Duration) {
	last := primacy{now - p.began, now}
	for len(p.over) > 0 && p.over[len(p.over)-1].lasted <= last.lasted {
		p.over = p.over[:len(p.over)-1]
	}
	if p.began = now; len(p.over) < primaciesMax {
		p.over = append(p.over, last)
	}
}

// lastOf is when the last primacy ended that lasted for at least d.
func (p *primacies) lastOf(d time.Duration) (ended time.Duration, ok bool) {
	n := sort.Search(len(p.over), func(i int) bool { return p.over[i].lasted < d })
	if n == 0 {
		return 0, false
	}
	return p.over[n-1].ended, true
}

// maybeCheckpoint writes down what is left of the leases that are due for it.
func (m *machine) maybeCheckpoint() {
	if !m.mayCheckpoint() || !m.view.led || m.now < m.checkpoint.writeAt {
		return
	}
	command := &logpb.LeaseCheckpoint{Claim: m.mine}
	var named []*lease
	for range checkpointLeasesMax {
		it := m.checkpoints.Pop(m.now)
		if it == nil {
			break
		}
		l := it.Value
		left := l.queued.Due() - m.now
		if l.started != m.mine || l.expiring == m.mine || left <= 0 {
			continue
		}
		m.checkpointIn(l, m.checkpointEvery())
		named = append(named, l)
		// Never less than is left, so that nobody is given less than was promised.
		command.Leases = append(command.Leases, &logpb.LeaseCheckpoint_Remaining{Lease: l.fence(), Seconds: int64((left + time.Second - 1) / time.Second)})
	}
	if len(named) > 0 {
		m.checkpoint.writeAt = m.now + checkpointPause
		m.proposeCheckpoint(command, named)
	}
}

func (m *machine) mayCheckpoint() bool {
	c := &m.checkpoint
	return m.primary && m.feed.attached && !c.underWay && len(c.named) == 0 && m.now >= c.notYet
}

// hasCheckpoint reports whether a lease has a checkpoint, or may get one from a command in flight.
func (m *machine) hasCheckpoint(l *lease) bool { return l.remaining > 0 || l.checkpointing == m.mine }

// cleared tells whether no lease that the round renews has a checkpoint, or may
// get one from a command under way; otherwise it has them cleared.
func (m *machine) cleared(first *round) bool {
	command := &logpb.LeaseCheckpoint{Claim: m.mine}
	var named []*lease
	for _, q := range first.requests {
		if q.Kind != Renew {
			continue
		}
		for _, id := range q.IDs {
			l := m.leases[id]
			if l != nil && l.expiring != m.mine && m.hasCheckpoint(l) && len(named) < checkpointLeasesMax {
				named = append(named, l)
				command.Leases = append(command.Leases, &logpb.LeaseCheckpoint_Remaining{Lease: l.fence()})
			}
		}
	}
	if len(named) == 0 {
		return true
	}
	if m.mayCheckpoint() {
		m.proposeCheckpoint(command, named)
	}
	return false
}

func (m *machine) proposeCheckpoint(command *logpb.LeaseCheckpoint, named []*lease) {
	for _, l := range named {
		l.checkpointing = m.mine
	}
	m.checkpoint.underWay = true
	m.metrics.Checkpoints.Add(float64(len(named)))
	claim := m.mine
	m.emit(propose{
		kind: logpb.Command_LEASE_CHECKPOINT,
		body: command,
		done: func(m *machine, index uint64, err error) {
			m.onRefused(claim, err)
			if m.mine == claim && m.primary { // else the demotion has forgotten it
				m.onCheckpoint(named, index, err)
			}
		},
	})
}

// onCheckpoint takes how a command ended. One in doubt may still be applied, so
// its leases stay marked: only a later command, which the session keeps behind
// it, makes sure of them. One that was refused may have been that later one.
func (m *machine) onCheckpoint(named []*lease, index uint64, err error) {
	c := &m.checkpoint
	c.underWay = false
	if err == nil {
		c.named, c.through = named, index
		return
	}
	c.notYet = m.now + retryPause
	for _, l := range named {
		m.checkpointIn(l, retryPause)
	}
}

// checkpointed lets go of the leases whose command the feed has shown.
func (m *machine) checkpointed() {
	c := &m.checkpoint
	if len(c.named) == 0 {
		return
	}
	if through := logid.Index(c.through); m.feed.at.Index < through {
		m.want(through)
		return
	}
	for _, l := range c.named {
		l.checkpointing = 0
	}
	c.named = nil
}
