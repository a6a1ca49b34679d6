// Package handover keeps in memory what gateways exchange to move the streams of clients: the state of each gateway,
// and notes about the watchers that are moving. It is independent of the Raft log and of the store's data.
package handover

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/stored/internal/loadboard"
)

const (
	// stateTTL is how long a silent gateway is remembered. Clients may still be connected to a gateway that has frozen.
	stateTTL = 10 * time.Minute
	// feedTTL is how long the change feed of a silent gateway counts for OldestFeed.
	feedTTL = 10 * time.Second
	// statesMax limits the gateways. The oldest state gives way to a new one.
	statesMax = 1024
)

// Board implements the Handover service. Report needs Registered.
type Board struct {
	storepb.UnimplementedHandoverServer

	// Moving is called with the revision after which moving watchers need their events, unless it is nil.
	Moving func(through int64)
	// Registered returns the registered gateways, and false while the store does not serve.
	Registered func() ([]*logpb.Gateway, bool)
	// Loads keeps the loads of the reports.
	Loads loadboard.Board

	mu      sync.Mutex
	reports map[string]report
	notes   notes
}

type report struct {
	state    *storepb.GatewayState
	received time.Time
}

// Report replaces the state of one gateway, adds its load, and returns the digest of the registrations.
func (b *Board) Report(_ context.Context, state *storepb.GatewayState) (*storepb.ReportStateResponse, error) {
	state = proto.CloneOf(state) // a caller in this process shares the message
	if state.Load != nil {
		state.Load.Gateway = state.Name
		_ = b.Loads.Post(state.Load) // a refused load is missing from quartet top, and the state still counts
		state.Load = nil
	}
	b.keep(state)
	registered, serves := b.Registered()
	if !serves {
		return &storepb.ReportStateResponse{}, nil
	}
	var digest uint64
	for _, g := range registered {
		digest += uint64(g.Lease)
	}
	return &storepb.ReportStateResponse{Registrations: &digest}, nil
}

func (b *Board) keep(state *storepb.GatewayState) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.reports == nil {
		b.reports = map[string]report{}
	}
	b.reports[state.Name] = report{state, time.Now()}
	if len(b.reports) > statesMax {
		oldest := slices.MinFunc(slices.Collect(maps.Values(b.reports)), func(x, y report) int { return x.received.Compare(y.received) })
		delete(b.reports, oldest.state.Name)
	}
}

// OldestFeed returns the lowest revision that a gateway has reported for its change feed, or math.MaxInt64 if there is none.
// A silent gateway counts for feedTTL, because a busy one can miss some reports.
func (b *Board) OldestFeed() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	oldest := int64(math.MaxInt64)
	for _, r := range b.reports {
		if r.state.FeedRevision != 0 && time.Since(r.received) < feedTTL {
			oldest = min(oldest, r.state.FeedRevision)
		}
	}
	return oldest
}

// States returns the states that have not expired, each with its age, and the loads on request.
func (b *Board) States(_ context.Context, req *storepb.StatesRequest) (*storepb.StatesResponse, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.reports, func(_ string, r report) bool { return time.Since(r.received) > stateTTL })
	resp := &storepb.StatesResponse{}
	for _, r := range b.reports {
		state := proto.CloneOf(r.state)
		state.AgeMs = time.Since(r.received).Milliseconds()
		resp.States = append(resp.States, state)
	}
	if req.GetWithLoads() {
		resp.Loads = b.Loads.List()
	}
	return resp, nil
}
