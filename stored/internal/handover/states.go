// Package handover keeps in memory what gateways exchange to move the streams of clients: the state of each gateway,
// and notes about the watchers that are moving. It is independent of the Raft log and of the store's data.
package handover

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/storepb"
)

const (
	// stateTTL is how long a silent gateway is remembered. Clients may still be connected to a gateway that has frozen.
	stateTTL = 10 * time.Minute
	// statesMax limits the gateways. The oldest state gives way to a new one.
	statesMax = 1024
)

// Board implements the Handover service. The zero value is an empty board.
type Board struct {
	storepb.UnimplementedHandoverServer

	// Moving is called with the revision after which moving watchers need their events, unless it is nil.
	Moving func(through int64)

	mu      sync.Mutex
	reports map[string]report
	notes   notes
}

type report struct {
	state    *storepb.GatewayState
	received time.Time
}

// Report replaces the state of one gateway.
func (b *Board) Report(_ context.Context, state *storepb.GatewayState) (*storepb.ReportStateResponse, error) {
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
	return &storepb.ReportStateResponse{}, nil
}

// States returns the states that have not expired, each with its age.
func (b *Board) States(context.Context, *storepb.StatesRequest) (*storepb.StatesResponse, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.reports, func(_ string, r report) bool { return time.Since(r.received) > stateTTL })
	resp := &storepb.StatesResponse{}
	for _, r := range b.reports {
		state := proto.CloneOf(r.state)
		state.AgeMs = time.Since(r.received).Milliseconds()
		resp.States = append(resp.States, state)
	}
	return resp, nil
}
