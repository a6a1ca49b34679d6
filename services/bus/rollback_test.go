package bus_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// A store sends one batch to a Reader at the index 10 in term 3, of the leadership 33.
func TestReaderComparesLeaderships(t *testing.T) {
	start := bus.Position{At: logid.ID{Epoch: 1, Index: 10, Term: 3, Leadership: 33}}
	for name, c := range map[string]struct {
		prev, prevTerm, index, term uint64
		prevID, id                  uint64
		accepted, lost              bool
	}{
		"the next term":                    {prev: 10, prevTerm: 3, index: 11, term: 4, accepted: true},
		"an overlap in the same term":      {prev: 5, prevTerm: 2, index: 12, term: 3, accepted: true},
		"a store of an earlier release":    {prev: 5, index: 12, term: 4, accepted: true},
		"an abandoned store":               {prev: 10, prevTerm: 2, index: 20, term: 2},
		"a later term at an earlier index": {prev: 7, prevTerm: 3, index: 8, term: 4, lost: true},
		"another term before the batch":    {prev: 10, prevTerm: 4, index: 11, term: 4, lost: true},
		"another term within the batch":    {prev: 5, prevTerm: 3, index: 12, term: 4, lost: true},
		"the next leadership":              {prev: 10, prevTerm: 3, prevID: 33, index: 11, term: 4, id: 44, accepted: true},
		"the same leadership":              {prev: 10, prevTerm: 3, index: 11, term: 3, id: 33, accepted: true},
		"another leadership of the term":   {prev: 10, prevTerm: 3, index: 11, term: 3, id: 34, lost: true},
		"its heartbeat":                    {prev: 10, index: 10, term: 3, id: 34, lost: true},
		"its successor":                    {prev: 10, prevTerm: 3, prevID: 34, index: 11, term: 4, id: 44, lost: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, sink := newHistory(0), newChecker()
				sink.mu.at = start
				at := &logpb.LogID{Epoch: 1, Index: c.index, Term: c.term, Leadership: c.id}
				b := &buspb.Batch{ClusterId: 1, PrevIndex: c.prev, PrevTerm: c.prevTerm, PrevLeadership: c.prevID, At: at}
				pull := func(ctx context.Context, _ logid.ID) (bus.Feed, error) {
					return &feed{ctx: ctx, history: h, first: b}, nil
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				err := bus.NewReader(bus.ReaderConfig{Start: start, Subscriber: h.news, Pull: pull}).Run(ctx, sink)
				if errors.Is(err, cluster.ErrReplaced) != c.lost || (sink.mu.at != start) != c.accepted {
					t.Errorf("Run returned %v at %v", err, sink.mu.at.At)
				}
			})
		})
	}
}
