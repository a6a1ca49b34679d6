package overview

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

// silenceMax is how long a separate gateway may send no state. It sends one to every store every 2 seconds.
const silenceMax = 10 * time.Second

// outagesOf returns the failed processes that belong to no member: separate gateways and NATS.
//
// The source is the state that each gateway reports to the stores (package fleet). The registrations would not do, because
// that of a killed gateway expires and leaves no trace. A store keeps a state for 10 minutes, and a gateway that stops
// says so in its last state.
func outagesOf(states map[string]*storepb.GatewayState) (outages []*gatewaypb.Outage) {
	cutOff := make(map[string][]string) // gateways, by the NATS servers from which they receive nothing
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
		detail := "delivers no changes to " + strings.Join(cutOff[servers], ", ")
		outages = append(outages, &gatewaypb.Outage{Process: "nats", Name: oneLine(servers), Detail: detail})
	}
	return outages
}
