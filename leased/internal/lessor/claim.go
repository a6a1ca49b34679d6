package lessor

import (
	"errors"
	"time"

	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// claims is where this lessor stands with the rule of claims.
type claims struct {
	underWay bool
	notYet   time.Duration // no claim before
	// outdated: a store has said that the claim which the feed shows is no longer the last.
	outdated bool
	// term is the last one in which this lessor claimed beside the leader, or
	// led while it was primary.
	term logid.Term
	// heard is when the primary was last heard of.
	heard   time.Duration
	probing bool
	probeAt time.Duration
	// mark is where the own feed stood then; the primary's has to come there too.
	mark logid.Index
	// probedAt is the index of the local feed at the primary's last response.
	probedAt logid.Index
	// confirmed is the last claim under which the primary has responded to a probe.
	confirmed uint64
	// repeated is true if the last two claims were for this member.
	repeated bool
	// takeovers counts the claims that have followed each other within settleTime, the last one at takenAt.
	takeovers int
	takenAt   time.Duration
}

// The role is contested after more takeovers than a rolling restart causes, until one claim lasts for settleTime.
const (
	takeoversMax = 5
	settleTime   = 4 * time.Second
)

// recentTakeovers returns 0 once the newest claim has settled.
func (m *machine) recentTakeovers() int {
	if m.now-m.claims.takenAt > settleTime {
		return 0
	}
	return m.claims.takeovers
}

// maybeClaim claims once in each term that this member leads, after a restart, and when the primary is silent. A view
// with an older term than the feed's is outdated, and a claim would take the role from the new leader's lessor.
func (m *machine) maybeClaim() {
	leads := m.view.led && m.view.leader == m.self && m.view.term >= m.feed.at.Term
	if m.primary && leads {
		m.claims.term = m.view.term
	}
	if !m.mayClaim() {
		return
	}
	own := m.feed.claimant == m.self && m.feed.claim != 0
	silent := m.now-m.claims.heard > m.cfg.SilenceMax+time.Duration(m.view.rank)*staggerStep
	if own || silent || (leads && m.view.term > m.claims.term) {
		m.claim()
	}
}

// mayClaim: the own claim does not stand already, and there is somebody to
// take another.
func (m *machine) mayClaim() bool {
	standing := m.mine != 0 && m.feed.claim == m.mine
	return m.self != 0 && m.feed.attached && m.feed.complete && m.view.led &&
		!standing && !m.claims.outdated && !m.claims.underWay && m.now >= m.claims.notYet
}

func (m *machine) claim() {
	term, leads, seen := m.view.term, m.view.leader == m.self, m.feed.claim
	m.claims.underWay = true
	m.metrics.Claims.Inc()
	m.emit(propose{
		kind: logpb.Command_LESSOR_CLAIM,
		body: &logpb.LessorClaim{Member: m.self, Expected: seen},
		done: func(m *machine, index uint64, err error) {
			m.claims.underWay = false
			// The feed may still have to show it; until then, and after a refusal,
			// another claim would be in vain.
			m.claims.notYet = m.now + retryPause
			if err != nil {
				m.onRefused(seen, err)
				return
			}
			m.mine = index
			if leads {
				m.claims.term = max(m.claims.term, term)
			}
		},
	})
}

// onRefused takes the error of a command that named a claim. A feed that stands still for good,
// as that of a removed member, would else have the same proposed every second.
func (m *machine) onRefused(claim uint64, err error) {
	if errors.Is(err, errs.ErrStaleClaim) && m.feed.claim == claim {
		m.claims.outdated = true
	}
}

// maybeProbe asks the primary, if it is another, whether it still is.
func (m *machine) maybeProbe() {
	other := m.feed.claimant
	if m.claims.probing || other == 0 || other == m.self || m.now < m.claims.probeAt || !m.feed.complete {
		return
	}
	m.claims.probing = true
	m.claims.probeAt = m.now + m.cfg.ProbeInterval
	m.refresh() // for the next mark
	m.emit(probe{member: other})
}

// onProbed takes the response to a probe, or nil if there was none.
func (m *machine) onProbed(member uint64, s *leasepb.Status) {
	m.claims.probing = false
	if s == nil || !s.Primary || s.Claim != m.feed.claim || member != m.feed.claimant {
		return
	}
	// A primary whose store stands still expires nothing and learns of no new lease. It is compared with the local
	// store, because another lessor would do no better if all stores are slow.
	c, at := &m.claims, m.feed.at.Index
	switch {
	case s.StoreLost || (s.Leaderless && m.view.led): // that primary can neither renew nor expire a lease
	case s.Index == 0 || logid.Index(s.Index) >= c.mark:
		c.mark, c.heard, c.confirmed = at, m.now, s.Claim
	case at == c.probedAt && m.ahead.through.Index > at:
		// The local store is in a long command too. A claim would wait behind it, and stop all renewals until then.
		c.heard = m.now
	case at == c.probedAt && m.feed.current():
		m.requestLookahead()
	}
	c.probedAt = at
}

// onPrimaryGone ends the wait for a primary that refuses connections or has lost its store. A primary that this
// lessor has never reached gets the whole SilenceMax, because the fault may be in the path to it.
func (m *machine) onPrimaryGone(member uint64) {
	if c := &m.claims; member == m.feed.claimant && c.confirmed == m.feed.claim {
		c.heard = min(c.heard, m.now-m.cfg.SilenceMax-1)
	}
}
