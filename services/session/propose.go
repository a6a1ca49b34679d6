package session

import (
	"context"
	"errors"
	"io"
	"math"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/pace"
)

// proposeLoop keeps one Propose stream to the leader, for as long as there is
// one.
func (s *Session) proposeLoop(ctx context.Context) {
	var senders sync.WaitGroup
	defer senders.Wait()
	retry := clock.NewBackoff(s.config.RetryMin, s.config.RetryMax)
	for ctx.Err() == nil {
		changed := s.directory.Changed()
		view := s.directory.View()
		if view.Via() == 0 {
			_ = clock.SleepOrWake(ctx, untilWoken, changed)
			continue
		}
		began := time.Now()
		err := s.proposeTo(ctx, view, &senders)
		if err == nil { // it was left, not refused
			continue
		}
		if errors.Is(err, errs.ErrPayloadTooLarge) {
			s.log.Error("consensusd rejected a proposal as too large; raise its --payload-bytes-max above the gateway's --max-request-bytes",
				"payload-bytes-max", s.config.CommandBytesMax, "err", err)
		}
		s.log.Debug("propose stream ended", "member", view.Leader, "term", uint64(view.Term), "err", err)
		if time.Since(began) > 2*s.config.RetryMax {
			retry.Reset()
		}
		_ = clock.SleepOrWake(ctx, retry.Next(), changed)
	}
}

// untilWoken is a pause that never elapses.
const untilWoken = time.Duration(math.MaxInt64)

// proposeTo proposes to the leader of view until the leader or the relay changes, a renewal is
// asked for or ctx ends (nil), or the stream breaks or is refused (its error).
//
// proposeTo does not wait for a sender that is inside Send. Within one process, Send runs the leader's Raft code,
// which may wait for a failing disk. The session must then still move to the next leader.
func (s *Session) proposeTo(ctx context.Context, view cluster.View, senders *sync.WaitGroup) error {
	ctx, cancel := s.directory.AtLeader(ctx, view.Via()) // to connect may take long, too
	var active sync.Mutex                                // held by the sender, except during Send
	defer func() {
		active.Lock()
		defer active.Unlock()
		s.window.setStream(nil)
	}()
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	if !view.Led() {
		ctx = cluster.WithRelay(ctx)
	}
	client, err := s.directory.Consensus(view.Via())
	if err != nil {
		return err
	}
	stream, err := client.Propose(ctx)
	if err != nil {
		return err
	}
	s.metrics.streams.Inc()
	var term atomic.Uint64
	term.Store(uint64(view.Term))
	ended := make(chan error, 1)
	wg.Go(func() { ended <- receiveTerm(stream, &term) })
	s.window.setStream(stream)
	senders.Go(func() { s.send(ctx, stream, &active) })

	for {
		changed := s.directory.Changed()
		if v := s.directory.View(); v.Leader != view.Leader || v.Via() != view.Via() && v.Via() != 0 || uint64(v.Term) > term.Load() {
			return nil
		}
		select {
		case err := <-ended:
			return err
		case <-changed:
		case <-s.again:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}

// receiveTerm reads the term that the stream is bound to, then its end.
func receiveTerm(stream consensuspb.Consensus_ProposeClient, term *atomic.Uint64) error {
	for {
		res, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return io.ErrUnexpectedEOF
		}
		if err != nil {
			return err
		}
		term.Store(max(term.Load(), res.Term))
	}
}

// marks are those of a batch's commands that are followed.
func marks(b *logpb.Batch) (all [][]byte) {
	for _, c := range b.Commands {
		if c.Trace != nil {
			all = append(all, c.Trace)
		}
	}
	return all
}

// send is the sender. Until the stream ends, it sends the commands that their callers do not send themselves.
// It holds active except during Send. After it has locked active, it uses the window only if ctx has not ended.
func (s *Session) send(ctx context.Context, stream proposeStream, active *sync.Mutex) {
	active.Lock()
	defer active.Unlock()
	var scratch logpb.Batch
	var pacer pace.Pacer
	epoch := s.window.epoch.Load() // before anything is gathered that may be of a later one
	for ctx.Err() == nil {
		// Let those who are about to propose do it now: under load this makes
		// batches, and without load it returns at once.
		runtime.Gosched()
		pacer.Wait(ctx, s.window.queued)
		if delay := s.window.batchingDelay(); delay > 0 {
			err := clock.Sleep(ctx, delay)
			if err != nil {
				return
			}
		}
		if batch := s.window.take(&scratch); batch != nil {
			pacer.Sent(len(batch.Commands))
			request := s.window.encode(batch)
			request.Epoch = epoch
			active.Unlock()
			err := stream.Send(request)
			active.Lock()
			if err != nil {
				return // the receiver knows why
			}
			epoch = 0
			continue
		}
		select {
		case <-s.window.wake:
		case <-ctx.Done():
		}
	}
}
