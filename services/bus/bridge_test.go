package bus_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

var errAccepted, errReset = errors.New("accepted"), errors.New("reset")

// firstCall is a Sink that ends the Reader with the name of its first call.
type firstCall struct{}

func (firstCall) Accept(context.Context, *buspb.Batch) error { return errAccepted }
func (firstCall) Reset(context.Context, bus.Position) error  { return errReset }

func TestSummaryBridgesAGapOnlyFromAProvenPosition(t *testing.T) {
	start := bus.Position{At: logid.ID{Epoch: 1, Index: 10, Term: 3}}
	summary := bus.NewSummarizer().Summary()
	for name, c := range map[string]struct {
		prev, term uint64
		keys       *buspb.KeySummary
		want       error
	}{
		"a summary from the position":             {prev: 10, term: 4, keys: summary, want: errAccepted},
		"an earlier start in the same leadership": {prev: 9, term: 3, keys: summary, want: errAccepted},
		"an earlier start and a later leadership": {prev: 9, term: 4, keys: summary, want: errReset},
		"a heartbeat": {prev: 20, term: 3, want: errReset},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHistory(0)
				first := &buspb.Batch{ClusterId: 1, PrevIndex: c.prev, At: &logpb.LogID{Epoch: 1, Index: 20, Term: c.term}, Pull: c.keys != nil, Omitted: c.keys}
				err := bus.NewReader(bus.ReaderConfig{
					Start: start, Subscriber: h.news,
					Pull: func(context.Context, logid.ID) (bus.Feed, error) { return nil, errs.ErrFollowBehind },
					Bridge: func(ctx context.Context, _ bus.Position) (bus.Feed, error) {
						return &feed{ctx: ctx, history: h, first: first}, nil
					},
				}).Run(t.Context(), firstCall{})
				if !errors.Is(err, c.want) {
					t.Errorf("got %v, want %v", err, c.want)
				}
			})
		})
	}
}
