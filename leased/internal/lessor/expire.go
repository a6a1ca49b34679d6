package lessor

import (
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/errs"
)

// expirations is what is under way of LEASE_EXPIRE. Many leases that are due together end
// at a steady pace, in commands so small that the writes of clients between them notice
// little. Leases that are late get no such manners.
type expirations struct {
	underWay bool
	storm    bool          // the last command was full
	late     time.Duration // of the first lease that it names
	quickest time.Duration // of the storm's commands: what the log takes when nothing disturbs it
	sent     time.Duration // by the clock, as resume
	resume   time.Duration // no command before
}

// Limits of a storm. At this pace the last of 100,000 leases that are due within a second
// is 0.6 s late; rests may add as much again, and 2 s are promised.
const (
	expireEvery     = 16 * time.Microsecond
	expireLeasesMin = 128
	expireLeasesMax = 1024
	restShare       = 8 // times what a command took too long
	restMax         = 50 * time.Millisecond
	restedLateMax   = 1300 * time.Millisecond
	pacedLateMax    = 1700 * time.Millisecond
)

// room is how many leases the next command may name: the slower the log, the more.
func (e *expirations) room() int {
	switch {
	case !e.storm:
		return expireLeasesMin
	case e.late >= pacedLateMax:
		return expireLeasesMax
	}
	return int(min(max(e.quickest/expireEvery, expireLeasesMin), expireLeasesMax))
}

// ended says when the next command may follow one of so many leases. One that was slow is
// followed by a rest: the members have other work, such as an engine's flush.
func (e *expirations) ended(real time.Duration, leases int, applied bool) {
	took := real - e.sent
	e.underWay = false
	if applied { // a refusal is quicker than any log
		e.quickest = min(e.quickest, took)
	}
	if e.late < pacedLateMax {
		e.resume = max(e.resume, e.sent+time.Duration(min(leases, expireLeasesMin))*expireEvery)
	}
	if slow := took - e.quickest - expireLeasesMin*expireEvery; slow > 0 && e.late < restedLateMax {
		e.resume = max(e.resume, real+min(restShare*slow, restMax))
	}
}

// maybeExpire proposes the leases that are due, many at once, one command at a
// time. Each comes due again after retryPause, in case that nothing comes of it.
func (m *machine) maybeExpire() {
	if !m.primary || m.expire.underWay || m.real < m.expire.resume || !m.feed.attached || !m.view.led {
		return
	}
	command := &logpb.LeaseExpire{Claim: m.mine}
	var named []*lease
	room := m.expire.room()
	if !m.expire.storm {
		m.expire.storm, m.expire.quickest = true, proposeMax
	}
	for range room {
		it := m.due.Pop(m.now)
		if it == nil {
			m.expire.storm = false
			break
		}
		l := it.Value
		if l.started != m.mine {
			continue // its time is from an earlier primacy, and it will get another
		}
		if len(named) == 0 {
			m.expire.late = m.now - it.Due()
		}
		l.expiring = m.mine
		named = append(named, l)
		command.Leases = append(command.Leases, l.fence())
	}
	if len(named) == 0 {
		return
	}
	for _, l := range named {
		m.due.Set(&l.queued, m.now+retryPause)
	}
	m.expire.underWay, m.expire.sent = true, m.real
	claim := m.mine
	m.emit(propose{
		kind: logpb.Command_LEASE_EXPIRE,
		body: command,
		done: func(m *machine, _ uint64, err error) {
			m.onRefused(claim, err)
			if m.mine == claim && m.primary {
				m.onExpired(named, err)
			}
		},
	})
}

// onExpired: what was applied shows in the feed; what was not sent, and only
// that, may be renewed again.
func (m *machine) onExpired(named []*lease, err error) {
	m.expire.ended(m.real, len(named), err == nil)
	if err == nil {
		m.metrics.Expired.Add(float64(len(named)))
	} else if errors.Is(err, rpctypes.ErrGRPCCorrupt) { // it lasts, and each try fills the log
		m.expire.resume = m.real + retryPause
	}
	if errors.Is(err, errs.ErrTooManyRequests) || errors.Is(err, errs.ErrPayloadTooLarge) {
		for _, l := range named {
			l.expiring = 0
		}
	}
}

func (l *lease) fence() *logpb.LeaseFence {
	return &logpb.LeaseFence{Id: l.id, GrantIndex: l.grant}
}
