package watch

import (
	"cmp"
	"errors"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

const (
	// gatheredEventBytes is the memory of a gathered event beside its encoding.
	gatheredEventBytes = 64
	// streamedBytes is what a streamed revision counts in an outbox.
	streamedBytes = 1 << 10
	// streamedFailuresMax limits the consecutive reads of a streamed revision that fail without a new event.
	streamedFailuresMax = 10
)

// errStreamedRevision ends a stream in the middle of a revision. clientv3 discards the fragments that it has
// received, and resumes its watches.
var errStreamedRevision = status.Error(codes.Unavailable, "quartet: reading the events of a large revision failed")

// streamed is one watcher's response for a revision whose events do not fit in memory. It holds no event. When its
// turn comes, the stream's sender reads the events from a store at the pace of the client, and sends them in
// fragments. That also applies to a watcher that did not ask for fragments, because the alternatives are to
// exhaust the memory or to withhold the events. clientv3 joins fragments in either case.
type streamed struct {
	revision   int64
	want       want
	retained   bool
	header, id mem.Buffer
}

// shed keeps the events that the groups hold of an incomplete revision within a limit. The groups with the most
// events drop them first, and get the revision as a streamed response.
func (c *cohort) shed(bytesMax int) {
	var holding []*group
	total := 0
	for _, g := range c.groups {
		if g.gather.revisions == 1 {
			holding, total = append(holding, g), total+g.gather.held()
		}
	}
	if total <= bytesMax {
		return
	}
	slices.SortFunc(holding, func(a, b *group) int { return cmp.Compare(b.gather.held(), a.gather.held()) })
	for ; total > bytesMax; holding = holding[1:] {
		g := holding[0]
		total -= g.gather.held()
		g.gather.events, g.gather.bytes, g.gather.streamed = nil, 0, true
	}
}

// streamedResponse returns the response to a watcher for a revision that does not fit in memory.
func streamedResponse(w *watcher, revision int64, header mem.Buffer) response {
	r := &streamed{revision: revision, want: w.want, retained: w.retained, header: header, id: w.idField}
	return response{streamed: r, bytes: streamedBytes}
}

// writeStreamed sends a streamed revision once the budget has room for what the store sends ahead of the client.
func (s *stream) writeStreamed(h *Hub, r *streamed) error {
	defer s.call.EndReadAhead()
	err := s.call.ReadAhead(s.rpc.Context(), int64(dial.StreamWindowBytes+2*h.cfg.RequestBytesMax))
	if err != nil {
		return err
	}
	return s.sendStreamed(h, r)
}

// sendStreamed reads the events of a streamed revision and sends them. If a store fails, it reads the revision again and
// skips the events that it has taken, because all stores have them in the same order. An error ends the stream.
func (s *stream) sendStreamed(h *Hub, r *streamed) error {
	key, end := r.want.span.Wire()
	prev := r.want.prevAt(r.revision)
	request := &storepb.HistoryRequest{
		Key: key, RangeEnd: end, From: r.revision, To: r.revision, PrevKv: prev, MinRevision: r.revision, Retained: r.retained,
	}
	room := h.cfg.RequestBytesMax + fragmentOverheadBytes - size([]mem.Buffer{r.header, fragmentField})
	if r.id != nil {
		room -= r.id.Len()
	}
	var fragment []mem.Buffer
	var sendErr error
	var bytes, read, taken, failures int
	take := func(entries []*entry, _ int64) error {
		for _, e := range entries {
			for i, encoded := range e.buffers(prev) {
				if ev := e.events[i]; !r.want.span.Contains(ev.Key) || !r.want.takes(ev) {
					continue
				}
				read++
				if read <= taken {
					continue
				}
				taken, failures = read, 0
				if len(fragment) > 0 && bytes+encoded.Len() >= room {
					sendErr = s.sendFragment(h, r, fragment, true)
					if sendErr != nil {
						return sendErr
					}
					fragment, bytes = nil, 0
				}
				fragment, bytes = append(fragment, encoded), bytes+encoded.Len()
			}
		}
		return nil
	}
	for ctx := s.rpc.Context(); ; read = 0 {
		err := h.eachChunk(ctx, request, take)
		switch {
		case err == nil:
			return s.sendFragment(h, r, fragment, false)
		case sendErr != nil || ctx.Err() != nil:
			return err
		}
		h.metrics.historyFailures.Inc()
		failures++
		if failures == streamedFailuresMax || errors.Is(err, rpctypes.ErrGRPCCompacted) {
			h.deps.Log.Warn("reading a large revision for a watcher failed; its client must resume the watch", "revision", r.revision, "err", err)
			return errStreamedRevision
		}
		_ = clock.Sleep(ctx, h.cfg.HistoryRetry) // the next read fails if ctx has ended
	}
}

// sendFragment sends some events of a streamed revision, unless the hub has stopped. A client that does not expect
// fragments may continue from any header, so only its last fragment has a header that covers the revision.
func (s *stream) sendFragment(h *Hub, r *streamed, events []mem.Buffer, more bool) error {
	select {
	case <-h.stopping:
		return rpctypes.ErrGRPCStopped
	default:
	}
	s.countEvents(r.want.span, len(events), size(events))
	header := r.header
	if more && !r.want.fragment && !s.resumes {
		header = headerField(h.deps.Header(r.revision - 1))
	}
	return s.rpc.SendMsg(newMessage(header, r.id, more, []mem.Buffer{join(events)}))
}
