package gatewayd

import (
	"github.com/quartet-kv/quartet/gatewayd/internal/identity"
	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/gatewayd/internal/overview"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
)

// newClusterServices constructs the services that describe the members and the gateways.
func newClusterServices(c Config, d Deps, b backend, s services, edge *rpc.Edge, binding *identity.Binding) (*members.Server, *overview.Server) {
	list := members.New(members.Deps{Edge: edge, Directory: b.directory, Self: binding.Row, Admin: s.auth.Admin, AdaptURLs: c.AdaptClientURLs})
	summary := &overview.Server{Directory: b.directory, Loads: s.load.GatewayLoads, AuthEnabled: s.auth.Enabled}
	d.Metrics.MustRegister(newOutageMetric(summary))
	return list, summary
}
