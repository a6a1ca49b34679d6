package session

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// reader is the outcome loop's state: which store to read next.
type reader struct {
	*Session
	// left has the stores that were left since the last outcome, because they failed or were silent. They are read again
	// only after all other stores.
	left []uint64
	// retry is the pause after a stream has failed at every store.
	retry       *clock.Backoff
	leader, via uint64
	// lost is the highest number that each store has said to have no outcome
	// for, while an outcome is hunted for from store to store.
	lost  map[uint64]uint64
	stall stall
	// evictedAt is when a session was evicted last.
	evictedAt time.Time
}

// Why a store's stream is left.
var (
	errMoved   = errors.New("another store is preferred")
	errStalled = errors.New("the store sent no outcomes in time")
	errLost    = errors.New("the store no longer has the outcomes")
	errEvicted = errors.New("the session is not open")
)

// evictionsApart is how far apart evictions must be for the next session to be
// opened at once.
const evictionsApart = 10 * time.Second

// outcomeLoop reads outcomes from one store after another.
func (s *Session) outcomeLoop(ctx context.Context) {
	r := &reader{Session: s, retry: clock.NewBackoff(s.config.RetryMin, s.config.RetryMax), lost: make(map[uint64]uint64)}
	for ctx.Err() == nil {
		changed := s.directory.Changed()
		view := s.directory.View()
		r.onView(view)
		member := r.pick(view)
		if member == 0 {
			r.left = nil
			_ = clock.SleepOrWake(ctx, r.retry.Next(), changed)
			continue
		}
		err := r.read(ctx, member)
		s.attached.Store(0)
		if ctx.Err() == nil {
			s.log.Debug("outcome stream ended", "member", member, "session", s.ID(), "err", err)
			r.onEnd(view, member, err)
		}
	}
}

// onView adapts the choice of stores to a view. A removed member leaves the search for a lost outcome, because pick
// counts the members that have been asked. A new leader or relay makes all stores eligible again. A later epoch evicts
// the session, and the caller must then leave its outcome stream.
func (r *reader) onView(v cluster.View) (evicted bool) {
	maps.DeleteFunc(r.lost, func(id, _ uint64) bool {
		_, listed := v.Member(id)
		return !listed
	})
	if v.Leader != r.leader && v.Leader != 0 {
		r.leader, r.left = v.Leader, nil
	}
	if via := v.Via(); via != r.via {
		if r.via = via; via != 0 && via != v.Leader { // the stores were silent because no proposal reached the leader
			r.stall, r.left = stall{}, nil
		}
	}
	known := r.window.epoch.Load()
	evicted = known != 0 && uint64(v.Epoch) > known
	if evicted {
		// If the session is not open yet, a response of the earlier epoch must not open it.
		r.onEvicted(r.window.cancelOpen())
	}
	r.window.epoch.Store(uint64(v.Epoch))
	return evicted
}

// pick returns the first store in the directory's order that has not been left, or 0. The search for a lost outcome skips
// the stores that lack it, and includes the ejected ones.
func (r *reader) pick(v cluster.View) uint64 {
	order := r.directory.Penalties().Order(v, cluster.Stored, 0)
	for _, m := range v.Members {
		if m.StoreEjected && len(r.lost) > 0 {
			order = append(order, m.Id)
		}
	}
	for _, id := range order {
		if _, lacks := r.lost[id]; !slices.Contains(r.left, id) && (!lacks || len(r.lost) >= len(v.Members)) {
			return id
		}
	}
	return 0
}

// onEnd records why a store's stream has ended. A silent store gets no penalty yet, because the log may be what is slow.
func (r *reader) onEnd(v cluster.View, member uint64, err error) {
	if errors.Is(err, errMoved) || errors.Is(err, errEvicted) {
		return
	}
	if !errors.Is(err, errLost) {
		if r.left = append(r.left, member); errors.Is(err, errStalled) {
			r.retry.Reset()
		} else if cluster.Failed(err) {
			r.directory.Penalties().Add(cluster.Stored, member)
		}
		if len(r.lost) > 0 { // the search for a lost outcome does not wait for this store
			r.lost[member] = math.MaxUint64
		}
	}
	r.maybeGiveUp(v)
}

// onOutcomes gives a penalty to the stores that the current store has overtaken.
func (r *reader) onOutcomes() {
	for _, overtaken := range r.left {
		r.directory.Penalties().Add(cluster.Stored, overtaken)
	}
	r.left = nil
	r.retry.Reset()
}

// maybeGiveUp ends a hunt when every store was asked: what all of them have lost
// is lost.
func (r *reader) maybeGiveUp(v cluster.View) {
	if len(r.lost) == 0 {
		return
	}
	through := uint64(math.MaxUint64)
	for _, m := range v.Members {
		told, ok := r.lost[m.Id]
		if !ok {
			return
		}
		through = min(through, told)
	}
	clear(r.lost)
	if through != math.MaxUint64 {
		r.log.Warn("no store has the outcomes of some applied commands; failing their requests with an unknown result", "session", r.ID(), "through", through)
		r.window.giveUp(r.ID(), through)
	}
}

func (r *reader) onEvicted(id uint64) bool {
	if !r.window.evicted(id) {
		return false
	}
	r.log.Info("session closed", "session", id) // also after its own close, at a normal stop
	clear(r.lost)
	return true
}

// read receives the outcomes of commands from one store, until the session must use another store.
func (r *reader) read(ctx context.Context, member uint64) error {
	client, err := r.directory.Store(member)
	if err != nil {
		return err
	}
	who, after := r.window.unansweredAfter()
	if r.huntEnded(after) {
		clear(r.lost)
	}
	request := &storepb.OutcomesRequest{Session: who.id, AfterSeq: after}
	if who.id == 0 {
		request = &storepb.OutcomesRequest{Nonce: who.nonce}
	}
	request.BodyBytesMax = uint64(r.config.OutcomeBytesMax)
	f := &follower{session: r.Session, who: who}
	err = r.readStream(ctx, client, request, member, f)
	if lost := f.lost.Load(); lost > 0 {
		r.lost[member] = lost
	}
	return r.judge(ctx, client, f.who, err)
}

// huntEnded tells whether everything that was hunted for is answered.
func (r *reader) huntEnded(after uint64) bool {
	for _, lost := range r.lost {
		if lost != math.MaxUint64 && lost > after {
			return false
		}
	}
	return true
}

func (r *reader) readStream(ctx context.Context, client storepb.StoreClient, request *storepb.OutcomesRequest, member uint64, f *follower) error {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	connecting := time.AfterFunc(r.config.StallAfter, cancel)
	stream, err := client.Outcomes(ctx, request)
	if !connecting.Stop() {
		return errStalled
	}
	if err != nil {
		return err
	}
	// The stream belongs to the epoch that the directory followed when the stream was opened. If
	// that epoch is later than the request's, the store sends another session's outcomes.
	if r.onView(r.directory.View()) {
		return errEvicted
	}
	r.metrics.stores.Inc()
	r.attached.Store(member)
	ended := make(chan error, 1)
	wg.Go(func() { ended <- f.run(stream) })
	return r.watch(ctx, member, f, ended)
}

// watch returns when the stream ends, or when another store should be read. Every store keeps the outcomes, so a change
// of the store loses no work. A store that announces a slow batch shows progress.
func (r *reader) watch(ctx context.Context, member uint64, f *follower, ended <-chan error) error {
	r.window.restartTicker()
	attachedAt, _, _ := r.window.load()
	for {
		changed := r.directory.Changed()
		view := r.directory.View()
		if r.onView(view) {
			return errEvicted
		}
		ejected := view.StoreEjected(member)
		if preferred := r.pick(view); preferred != member && preferred != 0 &&
			(preferred == view.Leader && !f.expectsSlowBatch() || ejected && len(r.lost) == 0) {
			return errMoved
		}
		select {
		case err := <-ended:
			return err
		case <-changed:
			if r.directory.View().Leader != member {
				r.window.startTicker()
			}
		case <-r.window.ticker.C:
			if _, after := r.window.unansweredAfter(); r.huntEnded(after) {
				clear(r.lost)
			}
			if answers, awaited, _ := r.window.load(); answers != attachedAt || !awaited && f.answered.Load() {
				r.onOutcomes()
			}
			if f.expectsSlowBatch() && !ejected {
				continue
			}
			answers := r.stall.answers // as of the previous tick
			renew, next := r.stall.check(time.Now(), r.window, r.window.stallAfter(), view.Via() != 0)
			if renew {
				r.renew()
			}
			if next && (len(view.Stores(0)) > 1 || len(r.lost) > 0 || !f.answered.Load()) {
				return errStalled
			}
			if member == view.Leader { // otherwise a tick must notice when the leader's store can be tried again
				r.window.stopTickerIfUnused(answers)
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// judge turns a store's "unknown session" into an eviction, if the store has
// applied the entry that opened the session.
func (r *reader) judge(ctx context.Context, client storepb.StoreClient, who identity, err error) error {
	if !errors.Is(err, errs.ErrUnknownSession) || who.id == 0 {
		return err
	}
	statusCtx, cancel := context.WithTimeout(ctx, r.config.StallAfter)
	defer cancel()
	status, statusErr := client.GetStatus(statusCtx, &storepb.GetStatusRequest{})
	if statusErr != nil {
		return statusErr
	}
	if status.GetApplied().GetIndex() < who.id {
		return fmt.Errorf("the store has not opened the session yet: %w", err)
	}
	// Whoever has our name closes our session by opening its own, as we close its
	// session: then neither should hurry.
	if time.Since(r.evictedAt) < evictionsApart {
		_ = clock.Sleep(ctx, r.config.RetryMax)
	}
	r.evictedAt = time.Now()
	r.onEvicted(who.id)
	return errEvicted
}
