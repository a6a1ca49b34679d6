package watch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sort"

	"google.golang.org/grpc/mem"

	"github.com/quartet-kv/quartet/proto/storepb"
)

const (
	// readEntriesMax limits the entries of the ring that a reader matches before it passes on the finished responses.
	readEntriesMax = 2000
	// unfinishedBytesMax limits the unfinished responses that a cohort keeps between two chunks.
	unfinishedBytesMax = 8 << 20
)

// result is what a reader passes to the hub.
type result struct {
	cohort *cohort
	// matched has an element for each group. It is nil if done is true.
	matched []match
	// done is true once the reader has ended. The groups then belong to the hub.
	done bool
	err  error
}

// match is the finished responses of one group. The group has no other event up to the revision through.
type match struct {
	found   []catchUp
	through int64
	// unfinished is true if the group has begun another response.
	unfinished bool
}

// catchUp is one response to a watcher that is behind. It has all events of the revisions from first to last.
type catchUp struct {
	first, last int64
	// through is at least last. The watcher has no event between the two.
	through   int64
	revisions int          // those with events
	events    []mem.Buffer // perhaps joined into one
	count     int
	// streamed is true for one revision whose events were too large to keep; see streamed.go.
	streamed bool
}

// gather collects the responses of one group. The embedded response is unfinished.
type gather struct {
	found []catchUp
	catchUp
	bytes int
	// split is true if the previous response has ended at catchUpRevisionsMax.
	split bool
}

// held returns the memory of the unfinished response.
func (g *gather) held() int { return g.bytes + len(g.events)*gatheredEventBytes }

// read reads for a cohort until its end, and says so.
func (h *Hub) read(ctx context.Context, c *cohort) {
	var err error
	if c.entries != nil {
		err = h.readRing(ctx, c)
	} else {
		err = h.readHistory(ctx, c)
	}
	// The hub takes results until it stops, and then waits for nobody's.
	select {
	case h.results <- result{cohort: c, done: true, err: err}:
	case <-h.stopping:
	}
}

func (h *Hub) handOver(ctx context.Context, r result) error {
	select {
	case h.results <- r:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// readRing reads a cohort's entries of the ring.
func (h *Hub) readRing(ctx context.Context, c *cohort) error {
	for entries := range slices.Chunk(c.entries, readEntriesMax) {
		c.gather(entries)
		err := h.handOver(ctx, result{cohort: c, matched: c.take(entries[len(entries)-1].revision)})
		if err != nil {
			return err
		}
	}
	return nil
}

// readHistory reads a cohort's revisions from a store. A response continues across the store's chunks. It ends early
// before a revision that spans several chunks, and when the read fails.
func (h *Hub) readHistory(ctx context.Context, c *cohort) error {
	key, end := c.span.Wire()
	request := &storepb.HistoryRequest{Key: key, RangeEnd: end, From: c.from, To: c.to, PrevKv: c.prev, MinRevision: c.to, Retained: c.retained}
	incomplete := c.from // nothing is passed on until the store has sent all of this revision
	complete := c.from - 1
	err := h.eachChunk(ctx, request, func(entries []*entry, through int64) error {
		complete = through
		if through >= incomplete {
			n := sort.Search(len(entries), func(i int) bool { return entries[i].revision > through })
			c.gather(entries[:n])
			entries = entries[n:]
			if len(entries) > 0 {
				c.finish(through)
			}
			err := h.handOver(ctx, result{cohort: c, matched: c.take(through)})
			if err != nil {
				return err
			}
		}
		if len(entries) > 0 {
			incomplete = entries[len(entries)-1].revision
			c.gather(entries)
			c.shed(h.cfg.RevisionBytesMax)
		}
		return nil
	})
	if err != nil && complete >= incomplete {
		c.finish(complete)
		_ = h.handOver(ctx, result{cohort: c, matched: c.take(complete)}) // it fails only if no member is left
	}
	return err
}

// eachChunk calls each with every chunk of a store's history, and with the revision up to which the history is
// complete. It ignores the revisions outside the request.
func (h *Hub) eachChunk(ctx context.Context, r *storepb.HistoryRequest, each func(entries []*entry, through int64) error) error {
	h.metrics.historyReads.Inc()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := h.deps.History(ctx, r)
	if err != nil {
		return err
	}
	for through, lowest := r.From-1, r.From; through < r.To; lowest = max(lowest, through+1) {
		chunk, err := stream.Recv()
		if err != nil {
			return historyError(ctx, err)
		}
		var entries []*entry
		for _, revision := range chunk.Revisions {
			if revision.Revision < r.From {
				continue
			}
			if revision.Revision < lowest {
				return fmt.Errorf("watch: the event history is out of order at revision %d", revision.Revision)
			}
			if lowest = revision.Revision; lowest <= r.To {
				entries = append(entries, newEntry(revision))
			}
		}
		through = max(through, min(chunk.Through, r.To))
		if err := each(entries, through); err != nil {
			return err
		}
	}
	return nil
}

func historyError(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// gather adds the events of some entries to the groups that want them.
func (c *cohort) gather(entries []*entry) {
	for _, e := range entries {
		for i, ev := range e.events {
			c.visit(ev.Key, func(g *group) {
				if g.next <= e.revision && g.want.takes(ev) {
					g.gather.add(e.revision, e.buffers(g.want.prevAt(e.revision))[i], c.joins(g), c.responseBytes)
				}
			})
		}
	}
}

// finish ends the unfinished response of each group. The groups must have gathered exactly the events up to through.
func (c *cohort) finish(through int64) {
	for _, g := range c.groups {
		g.gather.cut(through, c.joins(g))
	}
}

// take removes the finished responses from the groups, which have gathered the events up to through. It first finishes
// all responses if they exceed unfinishedBytesMax.
func (c *cohort) take(through int64) []match {
	held := 0
	for _, g := range c.groups {
		held += g.gather.held()
	}
	if held > unfinishedBytesMax {
		c.finish(through)
	}
	matched := make([]match, len(c.groups))
	for i, g := range c.groups {
		matched[i] = match{found: g.gather.found, through: through, unfinished: g.gather.count > 0}
		if matched[i].unfinished {
			matched[i].through = g.gather.first - 1
		}
		g.gather.found = nil
	}
	return matched
}

// A group's small events are copied into one buffer, which is cheaper to send. With many
// groups that would be as many copies.
const (
	joinedEventBytesMax = 1 << 10 // on average
	joinedGroupsMax     = 8
)

func (c *cohort) joins(g *group) bool { return !g.want.fragment && len(c.groups) <= joinedGroupsMax }

func (c *cohort) visit(key []byte, f func(*group)) {
	if c.index != nil {
		c.index.visit(key, func(b *bucket[*group]) {
			for _, g := range b.items {
				f(g)
			}
		})
		return
	}
	for _, g := range c.groups {
		if g.want.span.Contains(key) {
			f(g)
		}
	}
}

// add takes the group's next event. A new revision may begin a new response, and does so beyond bytesMax. The events of a
// streamed revision are only counted.
func (g *gather) add(revision int64, ev mem.Buffer, joins bool, bytesMax int) {
	if revision != g.last {
		if g.streamed || g.revisions == catchUpRevisionsMax || g.bytes >= bytesMax {
			g.cut(revision-1, joins)
		}
		if g.count == 0 {
			g.first = revision
		}
		g.last = revision
		g.revisions++
	}
	if g.count++; !g.streamed {
		g.events = append(g.events, ev)
		g.bytes += ev.Len()
	}
}

// cut finishes the response, if it has events. The group must have no further event up to through.
func (g *gather) cut(through int64, joins bool) {
	if g.count == 0 {
		return
	}
	if joins && !g.streamed && g.bytes <= g.count*joinedEventBytesMax {
		g.events = append(g.events[:0], join(g.events))
	}
	g.through = through
	*g = gather{found: append(g.found, g.catchUp), split: g.revisions == catchUpRevisionsMax}
}
