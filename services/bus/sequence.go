package bus

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/invariant"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// sequence is the state of a Reader's Run. The goroutine that receives a batch also passes it to the Sink.
type sequence struct {
	reader *Reader
	config *ReaderConfig
	sink   Sink
	wg     sync.WaitGroup
	fail   context.CancelFunc // ends Run

	// mu guards the fields below, and is held during each call of the Sink.
	mu  sync.Mutex
	err error // of the Sink

	cluster  uint64
	known    bool // position is the Sink's
	position Position

	// ahead are batches of the bus from beyond a gap, in the order they came.
	ahead      []*buspb.Batch
	aheadBytes int

	// stopPull ends the feed of a store, and is nil while the bus alone is enough.
	// If rebase is set, that feed comes from Bridge, and onBase handles its first batch.
	stopPull context.CancelFunc
	rebase   bool
	retry    *clock.Backoff
	retrying bool // no pull starts before retryAt fires
	retryAt  *time.Timer
	quiet    *time.Timer // fires when the feed says nothing
	silence  *time.Timer // fires when the bus says nothing
	restarts int         // of the feed, since it last advanced the position

	// mark is what a store had at marked.
	mark   logid.ID
	marked time.Time
}

// source is who brought a batch.
type source int

const (
	fromBus source = iota
	fromStore
)

func newSequence(r *Reader, sink Sink, fail context.CancelFunc) *sequence {
	c := &r.config
	s := &sequence{
		reader: r, config: c, sink: sink, fail: fail,
		cluster: c.ClusterID, known: c.Start != Position{}, position: c.Start,
		retry:   clock.NewBackoff(c.RetryMin, c.RetryMax),
		retryAt: time.NewTimer(c.RetryMax), quiet: time.NewTimer(c.SilenceMax), silence: time.NewTimer(c.SilenceMax),
	}
	s.retryAt.Stop()
	s.quiet.Stop()
	return s
}

// do runs one step under the lock, unless ctx has ended. An error of the step ends Run.
func (s *sequence) do(ctx context.Context, step func() error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil || ctx.Err() != nil {
		return
	}
	if s.err = step(); s.err != nil {
		s.fail()
	}
}

// runTimers handles the timeouts until ctx ends.
func (s *sequence) runTimers(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.silence.C:
			s.do(ctx, func() error { s.onSilence(ctx); return nil })
		case <-s.quiet.C:
			s.do(ctx, func() error { s.restartPull(ctx); return nil })
		case <-s.retryAt.C:
			s.do(ctx, func() error {
				s.retrying = false
				s.startPull(ctx)
				return nil
			})
		}
	}
}

// A store's feed is opened again when it has sent nothing for pullQuietTimes SilenceMax. That limit doubles with each
// restart, at most quietDoublingsMax times, so that a large batch also crosses a slow link.
const (
	pullQuietTimes    = 4
	quietDoublingsMax = 6
)

func (s *sequence) quietMax() time.Duration {
	return pullQuietTimes * s.config.SilenceMax << min(s.restarts, quietDoublingsMax)
}

// onSilence runs after each SilenceMax without a batch from the bus, and reads from a store instead.
func (s *sequence) onSilence(ctx context.Context) {
	s.silence.Reset(s.config.SilenceMax)
	if s.config.Publishing() {
		s.reader.silences.Add(1)
	} else {
		s.reader.silences.Store(0)
	}
	s.startPull(ctx)
}

// onBus handles a batch from the bus. The batches of other clusters do not end a silence.
func (s *sequence) onBus(ctx context.Context, b *buspb.Batch) error {
	if !s.ours(b) {
		return nil
	}
	s.silence.Reset(s.config.SilenceMax)
	s.reader.silences.Store(0)
	joined, err := s.consider(ctx, b, fromBus)
	switch {
	case s.lags():
		s.startPull(ctx)
	case joined && len(s.ahead) == 0:
		s.endPull()
	}
	return err
}

// lags tells whether the position has been behind a store's for too long: the bus crawls, or
// its publisher is cut off from the log and goes on saying that nothing happens.
func (s *sequence) lags() bool {
	if !s.position.At.Before(s.mark) {
		s.mark, s.marked = s.config.Applied(), time.Now()
	}
	return s.position.At.Before(s.mark) && time.Since(s.marked) > s.config.LagMax
}

// onStore handles a batch from a store's feed.
func (s *sequence) onStore(ctx context.Context, b *buspb.Batch) error {
	if s.position.At.Before(logid.FromProto(b.At)) {
		s.restarts = 0
	}
	s.quiet.Reset(s.quietMax())
	if s.rebase {
		return s.onBase(ctx, b)
	}
	if _, err := s.consider(ctx, b, fromStore); err != nil {
		return err
	}
	return s.drain(ctx)
}

func (s *sequence) onPullEnd(err error) {
	s.endPull()
	if behind(err) {
		s.reader.log.Info("no store has the missing changes in memory; asking for a summary of their keys", "index", uint64(s.position.At.Index), "revision", s.position.Revision)
		s.rebase = true
	} else {
		s.reader.log.Debug("reading the change feed from a store ended; retrying", "err", err)
	}
	s.retrying = true
	s.retryAt.Reset(s.retry.Next())
}

// onBase handles the first batch of Bridge. It resets the Sink to the store's position, unless the batch bridges the gap
// or does not lead beyond the Sink's position.
func (s *sequence) onBase(ctx context.Context, b *buspb.Batch) error {
	if !s.ours(b) {
		return nil
	}
	p, at := positionAfter(b), s.position.At
	// The store has only checked the position of the request, and the bus may have advanced the Sink since then.
	bridges := b.Omitted != nil && (b.PrevIndex == uint64(at.Index) || p.At.Continues(at))
	if s.known && (bridges || !at.Before(p.At) || (p.At.Epoch == at.Epoch && p.At.Index <= at.Index)) {
		s.rebase = false
		_, err := s.consider(ctx, b, fromStore)
		return err
	}
	return s.reset(ctx, p)
}

func (s *sequence) reset(ctx context.Context, p Position) error {
	s.reader.log.Info("resetting the change feed to a new position", "from", s.position.At.String(), "to", p.At.String(), "revision", p.Revision)
	if err := s.sink.Reset(ctx, p); err != nil {
		return err
	}
	s.known, s.position = true, p
	s.rebase = false
	return s.drain(ctx)
}

// ours refuses batches of another cluster or another history.
func (s *sequence) ours(b *buspb.Batch) bool {
	if s.config.History != nil && s.config.History().Differs(logid.History{Epoch: logid.Epoch(b.At.GetEpoch()), ID: b.History}) {
		return false
	}
	if s.cluster == 0 {
		s.cluster = b.ClusterId
	}
	return b.ClusterId == s.cluster && b.At != nil
}

// consider takes a batch if it is the next one, and sees to it that what is
// missing comes otherwise. It tells whether the batch met the position, so that
// its source alone is enough from here on.
func (s *sequence) consider(ctx context.Context, b *buspb.Batch, by source) (met bool, err error) {
	if !s.ours(b) || !s.known {
		return false, nil // the position comes from a store
	}
	at := logid.FromProto(b.At)
	switch {
	case at.Epoch < s.position.At.Epoch:
		return false, nil
	case at.Epoch > s.position.At.Epoch:
		return true, s.reset(ctx, positionAfter(b))
	case at.Before(s.position.At):
		return false, nil
	case contradicts(b, s.position.At):
		if by == fromStore {
			return false, fmt.Errorf("the log has lost the entry %s of the change feed: %w", s.position.At, cluster.ErrReplaced)
		}
		s.startPull(ctx) // the publisher may be the one that is wrong
		return false, nil
	case at.Index == s.position.At.Index:
		return s.onSamePlace(ctx, b)
	case b.PrevIndex > uint64(s.position.At.Index):
		if by == fromBus {
			s.keep(b)
		}
		s.startPull(ctx)
		return false, nil
	case MustPull(b):
		s.startPull(ctx)
		return false, nil
	}
	if err := s.accept(ctx, b); err != nil {
		return false, err
	}
	return true, s.drain(ctx)
}

// onSamePlace handles a heartbeat or a repeated batch, which can only report a new Raft term.
func (s *sequence) onSamePlace(ctx context.Context, b *buspb.Batch) (met bool, err error) {
	if term := logid.Term(b.RaftTerm); term > s.position.Term {
		c := from(s.position, withoutRevisions(b))
		c.Pull, c.Omitted = false, nil
		if err := s.sink.Accept(ctx, c); err != nil {
			return false, err
		}
		s.position.Term = term
	}
	return true, nil
}

func (s *sequence) accept(ctx context.Context, b *buspb.Batch) error {
	b = from(s.position, b)
	if invariant.On {
		last := s.position.Revision
		for _, r := range b.Revisions {
			invariant.Check(r.Revision > last && r.Revision <= b.Revision, "revision %d after %d in a batch up to %d", r.Revision, last, b.Revision)
			last = r.Revision
		}
	}
	if err := s.sink.Accept(ctx, b); err != nil {
		return err
	}
	term := max(s.position.Term, logid.Term(b.RaftTerm))
	s.position = positionAfter(b)
	s.position.Term = term
	s.retry.Reset()
	return nil
}

// keep holds a batch from beyond a gap. When it holds too much it begins anew
// with the latest, which the pulled ones will meet last.
func (s *sequence) keep(b *buspb.Batch) {
	size := SizeOf(b)
	if len(s.ahead) >= s.config.AheadBatchesMax || s.aheadBytes+size > s.config.AheadBytesMax {
		s.dropAhead()
	}
	s.ahead = append(s.ahead, b)
	s.aheadBytes += size
}

func (s *sequence) dropAhead() {
	clear(s.ahead)
	s.ahead, s.aheadBytes = s.ahead[:0], 0
}

// drain takes the kept batches that are next by now. If one of them was, the bus
// is met, and the store need not be followed any more.
func (s *sequence) drain(ctx context.Context) error {
	met := false
	for again := true; again; {
		again = false
		kept := s.ahead[:0]
		for _, b := range s.ahead {
			at := logid.FromProto(b.At)
			switch {
			case at.Epoch != s.position.At.Epoch || !s.position.At.Before(at) || contradicts(b, s.position.At):
				s.aheadBytes -= SizeOf(b)
			case b.PrevIndex <= uint64(s.position.At.Index) && !MustPull(b):
				if err := s.accept(ctx, b); err != nil {
					return err
				}
				s.aheadBytes -= SizeOf(b)
				met, again = true, true
			default:
				kept = append(kept, b)
			}
		}
		clear(s.ahead[len(kept):])
		s.ahead = kept
	}
	if met && len(s.ahead) == 0 {
		s.endPull()
	}
	return nil
}

// startPull follows a store from the Sink's position, unless a pull is running or waits for its retry.
func (s *sequence) startPull(ctx context.Context) {
	if s.stopPull != nil || s.retrying {
		return
	}
	s.rebase = s.rebase || !s.known
	since, open := s.position, s.config.Bridge
	if !s.rebase {
		open = func(ctx context.Context, p Position) (Feed, error) { return s.config.Pull(ctx, p.At) }
	}
	pull, stop := context.WithCancel(ctx)
	s.stopPull = stop
	s.quiet.Reset(s.quietMax())
	s.reader.pulls.Add(1)
	s.wg.Go(func() {
		// The steps depend on the pull's context, so a pull that was ended has no further effect.
		feed, err := open(pull, since)
		if err == nil {
			err = Each(feed, func(b *buspb.Batch) { s.do(pull, func() error { return s.onStore(ctx, b) }) })
		}
		s.do(pull, func() error { s.onPullEnd(err); return nil })
	})
}

func (s *sequence) endPull() {
	if s.stopPull == nil {
		return
	}
	s.stopPull()
	s.stopPull = nil
	s.quiet.Stop()
}

func (s *sequence) restartPull(ctx context.Context) {
	if s.stopPull == nil && !s.rebase {
		return
	}
	s.restarts++
	s.endPull()
	s.startPull(ctx)
}
