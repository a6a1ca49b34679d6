package outcome

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// stream is one reader of one session's outcomes.
type stream struct {
	wake    chan struct{} // one token: there is something to look at
	cursor  uint64        // the next number to send; the stream's own
	refused []Outcome     // guarded by the hub
}

// Applied waits until the store has applied an index (errs.ErrNotReady when ctx
// ends before).
type Applied func(ctx context.Context, index uint64) error

// Serve runs one Outcomes call until its context ends. It waits for a session that this store has not opened yet. If the
// session is unknown or closed, the call ends with errs.ErrUnknownSession after the session's last outcome.
func (h *Hub) Serve(req *storepb.OutcomesRequest, g grpc.ServerStreamingServer[storepb.OutcomeBatch], applied Applied) error {
	ctx := g.Context()
	q, err := h.find(ctx, req, applied)
	if err != nil {
		return err
	}
	s := &stream{wake: make(chan struct{}, 1), cursor: req.AfterSeq + 1}
	if err := h.attach(q, s); err != nil {
		return err
	}
	defer h.detach(q, s)
	delayed := false // the last batch had a delay
	for first := true; ; first = false {
		closed := h.isClosed(q) // read before next, so that the stream ends after the last outcome
		batch, pending := h.next(q, s)
		delayBegins := batch.DelayMs > 0 && !delayed
		if len(pending) == 0 && !first && !delayBegins {
			if closed {
				return errs.ErrUnknownSession
			}
			select {
			case <-s.wake:
				continue
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		delayed = batch.DelayMs > 0
		if err := h.send(g, batch, pending, req.BodyBytesMax); err != nil {
			return err
		}
	}
}

// find returns the session's queue.
func (h *Hub) find(ctx context.Context, req *storepb.OutcomesRequest, applied Applied) (*queue, error) {
	if req.Session != 0 {
		if err := applied(ctx, req.Session); err != nil {
			return nil, err
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		if q := h.mu.sessions[req.Session]; q != nil {
			return q, nil
		}
		return nil, errs.ErrUnknownSession
	}
	for {
		h.mu.Lock()
		q, opened := h.mu.sessions[h.mu.nonces[string(req.Nonce)]], h.mu.opened
		h.mu.Unlock()
		if q != nil {
			return q, nil
		}
		select {
		case <-opened:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (h *Hub) attach(q *queue, s *stream) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(q.streams) >= streamsMax {
		return errs.ErrTooManyRequests
	}
	q.streams[s] = struct{}{}
	h.mu.streams++
	h.metrics.Streams.Set(float64(h.mu.streams))
	return nil
}

func (h *Hub) detach(q *queue, s *stream) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(q.streams, s)
	h.mu.streams--
	h.metrics.Streams.Set(float64(h.mu.streams))
}

func (h *Hub) isClosed(q *queue) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return q.closed
}

// next takes what the stream has not sent: lost numbers, kept outcomes, and
// refusals, within the limits of a message.
func (h *Hub) next(q *queue, s *stream) (*storepb.OutcomeBatch, []Outcome) {
	h.mu.Lock()
	defer h.mu.Unlock()
	batch := &storepb.OutcomeBatch{Session: q.id, At: h.mu.at, RaftTerm: uint64(h.mu.term), Last: q.last, DelayMs: uint32(h.delay.Load())}
	var out []Outcome
	if first := q.first(); s.cursor < first {
		for ; s.cursor < first && len(out) < batchOutcomesMax; s.cursor++ {
			out = append(out, Outcome{Seq: s.cursor, Fate: storepb.Outcome_LOST})
		}
		h.metrics.Lost.Add(float64(len(out)))
		return batch, out
	}
	if s.cursor <= q.last {
		items := q.items[q.head+int(s.cursor-q.first()):]
		n, size := 0, 0
		for n < len(items) && n < batchOutcomesMax && (n == 0 || size < batchBytesMax) {
			size += items[n].bytes()
			n++
		}
		out = append(make([]Outcome, 0, n+len(s.refused)), items[:n]...)
		s.cursor += uint64(n)
		q.sent = max(q.sent, s.cursor-1)
	}
	if s.cursor > q.last {
		out = append(out, s.refused...)
		s.refused = nil
	}
	return batch, out
}

// A batch that is not built after slowAfter, or is larger than slowBytes, is announced, or the
// asker would take this store for stuck and have the next one begin the same work. buildMax
// bounds how long one answer keeps the session's others waiting.
const (
	slowAfter = 100 * time.Millisecond
	slowBytes = 4 << 20
	buildMax  = 5 * time.Second
)

// send sends outcomes in as many batches like head as their bodies take. It replaces a body above a positive bodyBytesMax
// by an error.
func (h *Hub) send(g grpc.ServerStreamingServer[storepb.OutcomeBatch], head *storepb.OutcomeBatch, outcomes []Outcome, bodyBytesMax uint64) error {
	send := func(built []*storepb.Outcome, slow bool) error {
		return g.Send(&storepb.OutcomeBatch{
			Session: head.Session, At: head.At, RaftTerm: head.RaftTerm, Last: head.Last, DelayMs: head.DelayMs, Outcomes: built, Slow: slow,
		})
	}
	announce := func() { _ = send(nil, true) } // the batch itself fails too
	for {
		built, bytes := h.build(g.Context(), outcomes, announce)
		for _, m := range built {
			if bodyBytesMax > 0 && uint64(len(m.Body)) > bodyBytesMax {
				m.Body = nil
				m.Error = errs.Text(errs.ErrOutcomeTooLarge)
			}
		}
		if bytes > slowBytes {
			announce()
		}
		outcomes = outcomes[len(built):]
		if err := send(built, false); err != nil || len(outcomes) == 0 {
			return err
		}
	}
}

// build makes messages of the first outcomes, with the bodies that were left unbuilt, until
// they fill a batch. It calls slow if that is long work, but not after it has returned.
func (h *Hub) build(ctx context.Context, outcomes []Outcome, slow func()) (built []*storepb.Outcome, bytes int) {
	began := time.Now()
	if slices.ContainsFunc(outcomes, func(o Outcome) bool { return o.Lazy != nil }) {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, buildMax, errs.ErrOutcomeTooLarge)
		defer cancel()
		var once sync.Once
		defer once.Do(func() {})
		defer time.AfterFunc(slowAfter, func() { once.Do(slow) }).Stop()
	}
	messages := make([]storepb.Outcome, len(outcomes))
	built = make([]*storepb.Outcome, 0, len(outcomes))
	for i := range outcomes {
		o, m := &outcomes[i], &messages[i]
		m.Seq, m.Fate, m.Revision, m.Index, m.Error, m.Body = o.Seq, o.Fate, o.Revision, o.Index, o.Error, o.Body
		if o.Lazy != nil {
			h.buildBody(ctx, o.Lazy, m)
		}
		built = append(built, m)
		if bytes += len(m.Body); bytes >= batchBytesMax || o.Lazy != nil && time.Since(began) >= slowAfter {
			break
		}
	}
	return built, bytes
}

func (h *Hub) buildBody(ctx context.Context, lazy Lazy, m *storepb.Outcome) {
	var err error
	switch m.Body, err = lazy.Build(ctx); {
	case errors.Is(err, errs.ErrOutcomeTooLarge):
		m.Error = errs.Text(err)
	case err != nil:
		m.Fate = storepb.Outcome_LOST
		h.metrics.Lost.Inc()
	}
}
