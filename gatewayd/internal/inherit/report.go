package inherit

import (
	"log/slog"
	"maps"
	"slices"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/cluster"
)

// Reporter logs the differences of the local gateway.
type Reporter struct {
	// Self needs Name, ClientUrls, Separate and Settings.
	Self  *logpb.Gateway
	Flags Flags
	Log   *slog.Logger

	logged []string
	// registered has the last known gateways.
	registered []*logpb.Gateway
}

// Compare logs each difference and weaker guard once when it appears, and logs when the last one is gone.
// registered is nil if the gateways are unknown.
func (r *Reporter) Compare(view cluster.View, registered []*logpb.Gateway) {
	if registered != nil {
		r.registered = registered
	}
	now := r.Flags.Differences(view, r.Self, r.registered)
	for _, difference := range now {
		if !slices.Contains(r.logged, difference) {
			r.Log.Warn("a setting differs within the cluster; clients may get different results from different endpoints", "difference", difference)
		}
	}
	for _, weakness := range slices.Sorted(maps.Values(Weaknesses(r.Self, r.registered))) {
		if !slices.Contains(r.logged, weakness) {
			r.Log.Warn("this gateway has a weaker guard than other endpoints; it keeps serving", "name", r.Self.Name, "difference", weakness)
		}
		now = append(now, weakness)
	}
	if len(r.logged) > 0 && len(now) == 0 {
		r.Log.Info("the settings of this gateway no longer differ from the cluster's")
	}
	r.logged = now
}
