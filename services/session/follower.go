package session

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/lib/receive"
)

// follower reads one store's stream of outcomes.
type follower struct {
	session  *Session
	who      identity
	lost     atomic.Uint64
	answered atomic.Bool
	// slow is when the store announced a batch that has not come yet.
	slow atomic.Pointer[time.Time]
	gap  time.Time
	last uint64 // the session's last applied number, as of the latest batch
}

// slowBatchMax is how long an announced batch is waited for: 48 MiB at 20 Mbit/s, and its building.
const slowBatchMax = 30 * time.Second

func (f *follower) expectsSlowBatch() bool {
	since := f.slow.Load()
	return since != nil && time.Since(*since) < slowBatchMax
}

// run reads until the stream ends, the store has lost an outcome, or the session
// turns out not to be open.
func (f *follower) run(stream storepb.Store_OutcomesClient) error {
	err := receive.Each(stream, f.onBatch)
	if errors.Is(err, errRefused) {
		return errs.ErrUnknownSession
	}
	if errors.Is(err, errs.ErrUnknownSession) && f.answered.Load() {
		f.session.window.closedAfter(f.who.id, f.last)
	}
	return err
}

// errRefused ends a stream that has reported a command of a closed session. Unlike the store's own
// ErrUnknownSession, it does not prove that the stream has reported the session's last applied number.
var errRefused = errors.New("the store refused a command of a closed session")

// onBatch completes the commands of a batch. Within one process it runs on a goroutine of the store.
func (f *follower) onBatch(b *storepb.OutcomeBatch) error {
	if f.who.id == 0 || len(b.Outcomes) > 0 {
		f.session.directory.DependOn(logid.FromProto(b.At))
	}
	if f.who.id == 0 {
		if b.Session == 0 || !f.session.window.opened(f.who.nonce, b.Session) {
			return fmt.Errorf("the store reported session %d, which matches no pending open", b.Session)
		}
		f.who.id = b.Session
		f.session.log.Info("session opened", "session", b.Session)
	}
	if b.Session != f.who.id {
		return fmt.Errorf("the store sent outcomes of session %d instead of session %d", b.Session, f.who.id)
	}
	f.answered.Store(true)
	f.last = b.Last
	f.session.delay.Store(int64(time.Duration(b.DelayMs) * time.Millisecond))
	if b.Slow {
		f.slow.Store(new(time.Now()))
		return nil
	}
	v := f.session.window.receive(b.Session, b.Outcomes)
	f.slow.Store(nil)
	switch {
	case v.unknown:
		return errRefused
	case v.lost > 0:
		f.lost.Store(v.lost)
		return errLost
	case v.gap:
		f.onGap()
	}
	return nil
}

// onGap asks for a stream that starts with the first command in flight; once in
// a while, since refusals of what was sent before may still come.
func (f *follower) onGap() {
	if now := time.Now(); now.Sub(f.gap) > f.session.config.RetryMax {
		f.gap = now
		f.session.renew()
	}
}

// stall finds out when commands in flight go without outcomes.
type stall struct {
	answers uint64
	since   time.Time
	strikes int
	renewAt int
}

// check tells whether the next store should be read, and whether the commands
// should be proposed again too: after stallRenewals silent stores, then after
// twice as many each time, since proposing again is dear when all is merely slow.
func (s *stall) check(now time.Time, w *window, after time.Duration, led bool) (renew, next bool) {
	answers, awaited, tickingSince := w.load()
	if !awaited || !led || answers != s.answers || s.since.IsZero() {
		*s = stall{answers: answers, since: now, renewAt: stallRenewals}
		return false, false
	}
	if s.since.Before(tickingSince) { // the session was unused in between
		s.since = tickingSince
	}
	if now.Sub(s.since) < after*time.Duration(s.strikes+1) {
		return false, false
	}
	s.strikes++
	if s.strikes < s.renewAt {
		return false, true
	}
	s.renewAt *= 2
	return true, true
}
