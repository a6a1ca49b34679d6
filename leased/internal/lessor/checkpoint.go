package lessor

import (
	"time"

	"github.com/quartet-kv/quartet/leased/internal/expiry"
	"github.com/quartet-kv/quartet/proto/logpb"
)

// The next primary counts a lease's time from its last checkpoint, or anew. So
// what is left of a lease is written down whenever the state would give it more
// than CheckpointInterval too much; one that is renewed more often than that, or
// that is no longer than that, costs nothing while the primary stays. All that are due go together, one
// command at a time and no more than one per checkpointPause.

// checkpointPause is between two commands that write down remaining times.
const checkpointPause = 100 * time.Millisecond

// checkpointing is the LEASE_CHECKPOINT that is under way, of either sort: it
// writes remaining times down, or it clears them for leases about to be renewed.
type checkpointing struct {
	underWay bool
	named    []*lease
	through  uint64        // the feed shows what became of named from this index on
	notYet   time.Duration // no other before, after one that failed
	writeAt  time.Duration // no remaining times before
}

// scheduleCheckpoint puts the next checkpoint of a lease off to when it is due.
func (m *machine) scheduleCheckpoint(l *lease) {
	if every := m.cfg.CheckpointInterval; every > 0 && seconds(l.ttl) > every {
		m.checkpointIn(l, every)
	} else if l.checkpoint != nil {
		m.checkpoints.Remove(l.checkpoint)
	}
}

func (m *machine) checkpointIn(l *lease, d time.Duration) {
	if l.checkpoint == nil {
		l.checkpoint = &expiry.Item[*lease]{Value: l}
	}
	m.checkpoints.Set(l.checkpoint, m.now+d)
}

// primacies are those of the last interval, by machine.served.
type primacies struct {
	began   []time.Duration // at most primaciesMax
	longest time.Duration   // of those that are over, as far as they lie in it
}

const primaciesMax = 1024

// onClaim notes that another primacy begins.
func (m *machine) onClaim() {
	p, from := &m.primacies, m.served-m.cfg.CheckpointInterval
	for len(p.began) >= primaciesMax || len(p.began) > 0 && p.began[0] < from {
		from, p.began = max(from, p.began[0]), p.began[1:]
	}
	p.began, p.longest = append(p.began, m.served), 0
	for _, at := range p.began {
		p.longest, from = max(p.longest, at-from), at
	}
}

// maybeCheckpointEarly keeps changes of the primary from adding up. If none has lately stayed
// long enough to see an inherited lease end, the interval does not begin anew with this one.
func (m *machine) maybeCheckpointEarly(l *lease) {
	if l.remaining == 0 && len(m.primacies.began) < 2 {
		return // a single change would write down all long leases that are being renewed
	}
	if every := m.cfg.CheckpointInterval; every > 0 && seconds(l.ttl)+m.cfg.Grace > m.primacies.longest {
		m.checkpointIn(l, max(every-(m.served-l.seen), 0))
	}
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
		if left > m.cfg.CheckpointInterval {
			m.scheduleCheckpoint(l)
		}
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
			if l != nil && l.expiring != m.mine && (l.remaining > 0 || l.checkpointing == m.mine) && len(named) < checkpointLeasesMax {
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
	} else {
		c.notYet = m.now + retryPause
	}
}

// checkpointed lets go of the leases whose command the feed has shown.
func (m *machine) checkpointed() {
	c := &m.checkpoint
	if len(c.named) == 0 || uint64(m.feed.at.Index) < c.through {
		return
	}
	for _, l := range c.named {
		l.checkpointing = 0
	}
	c.named = nil
}
