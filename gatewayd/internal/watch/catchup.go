package watch

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/services/lib/kv"
)

// cohort is watchers that catch up together: one reader reads [from, to] for all
// of them. Watchers that want the same from the same revision on are one group
// and share what is made for them.
//
// The groups and bounds do not change while a reader has the cohort. Only the hub knows
// which watchers are still members (watcher.cohort).
type cohort struct {
	groups   []*group
	index    *index[*group] // nil for few groups
	span     kv.Span        // the least that covers all
	prev     bool           // some group wants prev_kv
	retained bool           // some member is retained
	from, to int64
	entries  []*entry // what to read, if the ring has it; nil reads history
	// responseBytes ends a response early, at the end of a revision.
	responseBytes int

	members int
	stop    context.CancelFunc // of the reader
}

type group struct {
	want     want
	next     int64
	watchers []*watcher
	gather   gather
}

// ringOverlapShare is which part of the ring is read as history by who comes from before it.
const ringOverlapShare = 4

// groupsLinearMax is how many groups are searched one by one.
const groupsLinearMax = 8

// leave takes one member out; a reader for nobody stops.
func (c *cohort) leave() {
	if c.members--; c.members == 0 && c.stop != nil {
		c.stop()
	}
}

// maybeRead starts readers for the unsynced watchers, up to the limit.
func (h *Hub) maybeRead() {
	if len(h.unsynced) == 0 || len(h.cohorts) >= h.cfg.HistoryReadersMax || h.deps.Clock.Now() < h.retryAt {
		return
	}
	for len(h.cohorts) < h.cfg.HistoryReadersMax {
		if h.burst.defers() && h.burst.waiting == len(h.unsynced) {
			return
		}
		c := h.chooseCohort()
		if c == nil {
			return
		}
		h.burst.turn = false
		h.startReader(c)
	}
}

// chooseCohort groups the unsynced watchers around a pivot. The pivot alternates between the watcher that is furthest
// behind and any watcher, so that new watchers from far back cannot starve the others. Every watcher whose next
// revision is within the read joins the cohort.
//
// Events that do not fit in an outbox are dropped and read again later. So a watcher with a known stride waits until
// half of its outbox is free, and then reads only what is likely to fit.
func (h *Hub) chooseCohort() *cohort {
	first := h.ring.first(h.current)
	var pivot *watcher
	for w := range h.unsynced {
		switch {
		case w.stream.full:
			h.becomeVictim(w, w.next)
		case h.overtaken(w) && !w.retained:
			h.cancelCompacted(w)
		case w.next < first && w.stride > 0 && w.stream.out.refuseIfHalfFull():
			h.becomeVictim(w, w.next)
		case w.fresh && h.burst.defers():
		case w.next < first && len(h.cohorts) > 0 && h.burst.ticks < w.heldUntil:
		case pivot == nil || (h.lowest && w.next < pivot.next):
			pivot = w
		}
	}
	if pivot == nil {
		h.lowest = h.lowest || len(h.unsynced) == 0 // the read for the lowest watcher serves the most
		return nil
	}
	h.lowest = !h.lowest
	low, to := pivot.next, h.current
	last := to
	if low < first {
		// The read extends into the ring, because the ring's tail advances during the read.
		to = min(first-1+int64(len(h.ring.entries))/ringOverlapShare, low+pivot.nextRead()-1)
		last = min(to, first-1)
	}
	var members []*watcher
	for w := range h.unsynced {
		if w.next >= low && w.next <= last {
			members = append(members, w)
		}
	}
	c := h.newCohort(members, low, to)
	if low >= first {
		c.entries, _ = h.ring.from(low, h.current)
	}
	return c
}

// The reads of a client that keeps up double after each readsPerDoubling. Otherwise the round trips to a distant store
// could limit it to less than the rate of the writes.
const (
	readsPerDoubling = 3
	doublingsMax     = 8
)

// nextRead counts a read of the history, and returns its number of revisions.
func (w *watcher) nextRead() int64 {
	if w.stride == 0 {
		return readRevisionsMax
	}
	revisions := w.stride << (w.streak / readsPerDoubling)
	w.streak = min(w.streak+1, doublingsMax*readsPerDoubling)
	return min(revisions, readRevisionsMax)
}

// newCohort makes the watchers members of a cohort.
func (h *Hub) newCohort(members []*watcher, from, to int64) *cohort {
	type key struct {
		want want
		next int64
	}
	c := &cohort{from: from, to: to, span: members[0].want.span, members: len(members), responseBytes: h.responseBytes()}
	groups := make(map[key]*group)
	for _, w := range members {
		h.enter(w, reading)
		w.cohort, c.retained = c, c.retained || w.retained
		k := key{w.want, w.next}
		g, ok := groups[k]
		if !ok {
			g = &group{want: w.want, next: w.next}
			groups[k] = g
			c.groups = append(c.groups, g)
			c.span = hull(c.span, w.want.span)
			c.prev = c.prev || w.want.prev
		}
		g.watchers = append(g.watchers, w)
	}
	if len(c.groups) > groupsLinearMax {
		c.index = newIndex[*group]()
		for _, g := range c.groups {
			b := c.index.bucket(g.want.span)
			b.items = append(b.items, g)
		}
	}
	return c
}

// maybeCatchUpInline gives a new watcher its backlog from the ring, if the ring has all of it in at most inlineEntriesMax
// entries. Otherwise the watcher stays unsynced, and waits for a reader.
func (h *Hub) maybeCatchUpInline(w *watcher) {
	if entries, ok := h.ring.from(w.next, h.current); ok && len(entries) <= inlineEntriesMax {
		h.joinSynced(h.newCohort([]*watcher{w}, w.next, w.next-1))
	}
}

func (h *Hub) startReader(c *cohort) {
	ctx, cancel := context.WithCancel(h.runCtx)
	c.stop = cancel
	h.cohorts[c] = struct{}{}
	h.readers.Go(func() {
		defer cancel()
		h.read(ctx, c)
	})
}

// onResult gives a cohort's members the responses that their reader has found, and handles the end of the reader.
func (h *Hub) onResult(r result) {
	h.followRules()
	c := r.cohort
	if r.matched != nil {
		h.giveMatched(c, r.matched)
	}
	if !r.done {
		return
	}
	delete(h.cohorts, c)
	if r.err != nil {
		h.onReadFailed(c, r.err)
		return
	}
	h.failing = false
	h.joinSynced(c)
}

// onReadFailed lets the members wait for another reader, but for those that are
// known to be behind the compaction. If the store knows of a compaction before
// the bus has told, they wait for the bus.
func (h *Hub) onReadFailed(c *cohort, err error) {
	compacted := errors.Is(err, rpctypes.ErrGRPCCompacted)
	ended, left := 0, 0
	for _, g := range c.groups {
		for _, w := range g.watchers {
			if w.cohort != c {
				continue
			}
			h.enter(w, unsynced)
			if compacted && h.overtaken(w) {
				h.cancelCompacted(w)
				ended++
			} else if w.next < h.ring.first(h.current) { // else the ring has the rest
				left++
			}
		}
	}
	if left == 0 || ended > 0 {
		return // nobody is left, or the rest may go on at once
	}
	h.retryAt = h.deps.Clock.Now() + h.cfg.HistoryRetry
	h.metrics.historyFailures.Inc()
	if !h.failing {
		h.failing = true
		h.deps.Log.Warn("reading the event history for watchers failed; retrying", "revision", c.from, "err", err)
	}
}

// joinSynced continues a cohort that has gathered its events up to c.to. The hub itself adds a few entries of the ring,
// and the members then become synced. After a read of the history, many entries get a reader, which continues the same
// responses. In all other cases the members wait for another cohort.
func (h *Hub) joinSynced(c *cohort) {
	entries, inRing := h.ring.from(c.to+1, h.current)
	reached := inRing && len(entries) <= inlineEntriesMax
	switch {
	case reached:
		c.gather(entries)
		c.to = h.current
	case inRing && c.entries == nil && c.members > 0:
		c.entries = entries
		c.to = h.current
		h.startReader(c)
		return
	}
	for _, g := range c.groups {
		// The next cohort reads the rest of a split backlog again, so that its responses stay as long as etcd's.
		if reached || !g.gather.split {
			g.gather.cut(c.to, c.joins(g))
		}
	}
	h.giveMatched(c, c.take(c.to))
	for _, g := range c.groups {
		for _, w := range g.watchers {
			switch {
			case w.cohort != c:
			case reached:
				h.becomeSynced(w)
			default:
				h.enter(w, unsynced)
			}
		}
	}
}

// giveMatched offers each member the responses of its group, and updates its stride.
func (h *Hub) giveMatched(c *cohort, matched []match) {
	for i, g := range c.groups {
		m := matched[i]
		for _, found := range m.found {
			h.giveGroup(c, g, found)
		}
		stride := h.strideOf(m.found, m.through, c.responseBytes)
		for _, w := range g.watchers {
			if len(m.found) > 0 || !m.unfinished {
				w.stride = stride
			}
			if w.cohort == c {
				w.next = max(w.next, m.through+1)
			}
		}
	}
}

// strideOf estimates how many revisions fill half an outbox, from the events that were found up to a revision.
// It returns 0 if there are no events. An outbox takes less while the budget keeps the responses short.
func (h *Hub) strideOf(found []catchUp, through int64, responseBytes int) int64 {
	var bytes int64
	for _, f := range found {
		bytes += int64(size(f.events))
	}
	if bytes == 0 {
		return 0
	}
	room := int64(min(h.cfg.OutboxBytesMax, 4*responseBytes)) * 7 / 16 // leaves a margin for headers and for larger events
	return min(max((through-found[0].first+1)*room/bytes, 1), readRevisionsMax)
}

// giveGroup offers one response of a catch-up to the watchers of a group. The response has all events up to the revision
// of its header. The exception is etcd's: a response that ends at catchUpRevisionsMax has the current revision.
func (h *Hub) giveGroup(c *cohort, g *group, found catchUp) {
	revision := found.through
	if found.revisions == catchUpRevisionsMax {
		revision = h.current
	}
	header := headerField(h.deps.Header(revision))
	var made response
	var madeFor *watcher // if others of its id may have it too
	given := 0
	for _, w := range g.watchers {
		if w.cohort != c {
			continue
		}
		if h.judge(w) != nil {
			h.doubt(w, found.first)
			continue
		}
		switch {
		case found.streamed:
			made = streamedResponse(w, found.first, header)
		case madeFor == nil || madeFor.id != w.id:
			made, madeFor = respond(header, w.idField, found.events, h.fragmentBytes(w)), w
		}
		made.events = found.count
		if w.stream.full || !h.offer(w.stream, made) {
			h.metrics.refused.Inc()
			h.becomeVictim(w, found.first)
			continue
		}
		w.quiet, w.lastEvent = false, found.last
		given += found.count
		if !found.streamed { // sendFragment counts the events of a streamed revision
			w.stream.countEvents(w.want.span, made.events, made.bytes)
		}
	}
	h.metrics.given(given)
}
