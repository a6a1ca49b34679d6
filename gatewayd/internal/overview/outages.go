package overview

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

// silenceMax is how long a separate gateway may send no state. It sends one to every store every 2 seconds.
const silenceMax = 10 * time.Second

// Outages returns the failed processes that belong to no member: separate gateways and NATS.
//
// The source is the state that each gateway reports to the stores (package shed). The registrations would not do, because
// that of a killed gateway expires and leaves no trace. A store keeps a state for 10 minutes, and a gateway that stops
// says so in its last state.
func (s *Server) Outages(ctx context.Context) []*gatewaypb.Outage {
	var outages []*gatewaypb.Outage
	states := s.gatewayStates(ctx)
	cutOff := make(map[string][]string) // gateways, by the NATS servers that they cannot reach
	for _, name := range slices.Sorted(maps.Keys(states)) {
		state := states[name]
		age := time.Duration(state.AgeMs) * time.Millisecond
		switch {
		case state.Stopped || !state.Separate:
		case age > silenceMax:
			detail := fmt.Sprintf("has not reported for %v", age.Truncate(time.Second))
			outages = append(outages, &gatewaypb.Outage{Process: "gatewayd", Name: oneLine(name), Detail: detail})
		case state.UnreachableNats != "":
			cutOff[state.UnreachableNats] = append(cutOff[state.UnreachableNats], oneLine(name))
		}
	}
	for _, servers := range slices.Sorted(maps.Keys(cutOff)) {
		detail := "is not responding to " + strings.Join(cutOff[servers], ", ")
		outages = append(outages, &gatewaypb.Outage{Process: "nats", Name: oneLine(servers), Detail: detail})
	}
	return outages
}

// gatewayStates returns the newest state of each gateway, by name. It skips ejected stores, because gateways send
// them no states.
func (s *Server) gatewayStates(ctx context.Context) map[string]*storepb.GatewayState {
	members := s.Directory.View().Members
	responses := make([]*storepb.StatesResponse, len(members))
	var calls sync.WaitGroup
	for i, m := range members {
		board, err := s.Directory.Handover(m.Id)
		if err == nil && !m.StoreEjected {
			calls.Go(func() { responses[i], _ = board.States(ctx, &storepb.StatesRequest{}) }) // one store is enough
		}
	}
	calls.Wait()
	newest := make(map[string]*storepb.GatewayState)
	for _, r := range responses {
		for _, state := range r.GetStates() {
			known := newest[state.Name]
			if known == nil || state.AgeMs < known.AgeMs {
				newest[state.Name] = state
			}
		}
	}
	return newest
}
