package watch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sort"

	"google.golang.org/grpc/mem"

	"github.com/quartet-kv/quartet/proto/storepb"
)

// readEntriesMax bounds the entries of the ring that a reader matches before it
// hands over what it found.
const readEntriesMax = 2000

// result is what a reader hands to the hub.
type result struct {
	cohort *cohort
	// matched is what was found up to through, per group; nil in a result that
	// only ends the cohort.
	matched [][]catchUp
	through int64
	done    bool
	err     error // with done: nothing after through was read
}

// catchUp is the events of one response to a watcher that is behind: whole
// revisions, from first to last.
type catchUp struct {
	first, last int64
	events      []mem.Buffer // perhaps joined into one
	count       int
	// streamed is true for one revision whose events were too large to keep; see streamed.go.
	streamed bool
}

// gather is what is being found for one group.
type gather struct {
	found []catchUp
	catchUp
	revisions int
	bytes     int
}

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

func (h *Hub) readRing(ctx context.Context, c *cohort) error {
	for entries := c.entries; len(entries) > 0; {
		n := min(readEntriesMax, len(entries))
		r := result{cohort: c, matched: c.match(entries[:n]), through: entries[n-1].revision}
		if err := h.handOver(ctx, r); err != nil {
			return err
		}
		entries = entries[n:]
	}
	return nil
}

// readHistory reads a cohort's revisions from a store. A store may send a large revision in several chunks.
// The groups keep their events of such a revision until it is complete.
func (h *Hub) readHistory(ctx context.Context, c *cohort) error {
	key, end := c.span.wire()
	request := &storepb.HistoryRequest{Key: key, RangeEnd: end, From: c.from, To: c.to, PrevKv: c.prev, MinRevision: c.to, Retained: c.retained}
	incomplete := c.from // nothing is handed over until the store has sent all of this revision
	return h.eachChunk(ctx, request, func(entries []*entry, through int64) error {
		if through >= incomplete {
			n := sort.Search(len(entries), func(i int) bool { return entries[i].revision > through })
			if err := h.handOver(ctx, result{cohort: c, matched: c.match(entries[:n]), through: through}); err != nil {
				return err
			}
			entries = entries[n:]
		}
		if len(entries) > 0 {
			incomplete = entries[len(entries)-1].revision
			c.gather(entries)
			c.shed(h.cfg.RevisionBytesMax)
		}
		return nil
	})
}

// eachChunk calls each with every chunk of a store's history, and with the revision up to which the history is
// complete.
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
					g.gather.add(e.revision, e.buffers(g.want.prevAt(e.revision))[i], c.joins(g))
				}
			})
		}
	}
}

// match gathers some entries, and returns the responses of each group. The last revision must be complete.
func (c *cohort) match(entries []*entry) [][]catchUp {
	c.gather(entries)
	matched := make([][]catchUp, len(c.groups))
	for i, g := range c.groups {
		g.gather.cut(c.joins(g))
		matched[i] = g.gather.found
		g.gather = gather{}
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
		if g.want.span.holds(key) {
			f(g)
		}
	}
}

// add takes the group's next event. A new revision may begin a new response. The events of a streamed revision
// are only counted.
func (g *gather) add(revision int64, ev mem.Buffer, joins bool) {
	if revision != g.last {
		if g.streamed || g.revisions == catchUpRevisionsMax || g.bytes >= catchUpBytesMax {
			g.cut(joins)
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

// cut ends the response that is being gathered.
func (g *gather) cut(joins bool) {
	if g.count == 0 {
		return
	}
	if joins && !g.streamed && g.bytes <= g.count*joinedEventBytesMax {
		g.events = append(g.events[:0], join(g.events))
	}
	g.found = append(g.found, g.catchUp)
	*g = gather{found: g.found}
}
