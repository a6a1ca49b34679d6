package watch

import (
	"cmp"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/storepb"
)

const (
	// gatheredEventBytes is the memory of a gathered event beside its encoding.
	gatheredEventBytes = 64
	// streamedBytes is what a streamed revision counts in an outbox.
	streamedBytes = 1 << 10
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
	held := func(g *group) int { return g.gather.bytes + len(g.gather.events)*gatheredEventBytes }
	var holding []*group
	total := 0
	for _, g := range c.groups {
		if g.gather.revisions == 1 {
			holding, total = append(holding, g), total+held(g)
		}
	}
	if total <= bytesMax {
		return
	}
	slices.SortFunc(holding, func(a, b *group) int { return cmp.Compare(held(b), held(a)) })
	for ; total > bytesMax; holding = holding[1:] {
		g := holding[0]
		total -= held(g)
		g.gather.events, g.gather.bytes, g.gather.streamed = nil, 0, true
	}
}

func (h *Hub) streamedResponse(w *watcher, revision int64) response {
	header := headerField(h.deps.Header(max(h.current, w.told)))
	r := &streamed{revision: revision, want: w.want, retained: w.retained, header: header, id: w.idField}
	return response{streamed: r, bytes: streamedBytes}
}

// writeStreamed reads the events of a streamed revision and sends them. An error ends the stream.
func (s *stream) writeStreamed(h *Hub, r *streamed) error {
	key, end := r.want.span.wire()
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
	bytes := 0
	err := h.eachChunk(s.rpc.Context(), request, func(entries []*entry, _ int64) error {
		for _, e := range entries {
			for i, encoded := range e.buffers(prev) {
				if ev := e.events[i]; !r.want.span.holds(ev.Key) || !r.want.takes(ev) {
					continue
				}
				if len(fragment) > 0 && bytes+encoded.Len() >= room {
					if sendErr = s.sendFragment(h, r, fragment, true); sendErr != nil {
						return sendErr
					}
					fragment, bytes = nil, 0
				}
				fragment, bytes = append(fragment, encoded), bytes+encoded.Len()
			}
		}
		return nil
	})
	switch {
	case err == nil:
		return s.sendFragment(h, r, fragment, false)
	case sendErr != nil || s.rpc.Context().Err() != nil:
		return err
	}
	h.metrics.historyFailures.Inc()
	h.deps.Log.Warn("reading a large revision for a watcher failed; its client must resume the watch", "revision", r.revision, "err", err)
	return errStreamedRevision
}

// sendFragment sends some events of a streamed revision, unless the hub has stopped.
func (s *stream) sendFragment(h *Hub, r *streamed, events []mem.Buffer, more bool) error {
	select {
	case <-h.stopping:
		return rpctypes.ErrGRPCStopped
	default:
		s.countEvents(r.want.span, len(events), size(events))
		return s.rpc.SendMsg(newMessage(r.header, r.id, more, []mem.Buffer{join(events)}))
	}
}
