package gatewayd

import (
	"context"
	"slices"

	"github.com/quartet-kv/quartet/gatewayd/internal/fleet"
	"github.com/quartet-kv/quartet/gatewayd/internal/identity"
	"github.com/quartet-kv/quartet/gatewayd/internal/inherit"
	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/clock"
)

// enforceGuards fails if the gateway must not start with the guards of c. Otherwise it returns a loop that fails when the
// gateway must stop. If no store responds at the start, the loop makes up for the comparison with the registered gateways.
func (g *Gatewayd) enforceGuards(ctx context.Context, c Config, self identity.Gateway) (func(context.Context) error, error) {
	enforcer := inherit.Enforcer{
		Self:     &logpb.Gateway{Name: self.Name, ClientUrls: self.ClientURLs, Settings: self.Settings},
		Explicit: c.explicitGuards(),
	}
	compared := false
	check := func(ctx context.Context) error {
		view := g.directory.View()
		if compared {
			return enforcer.WhileRunning(view)
		}
		status, err := members.StoreStatus(ctx, g.directory, view.Leader)
		compared = err == nil
		return enforcer.AtStart(view, status.GetGateways())
	}
	return func(ctx context.Context) (err error) {
		for err == nil {
			err = clock.Sleep(ctx, clock.UntilNext(fleet.Period))
			if err == nil {
				err = check(ctx)
			}
		}
		return err
	}, check(ctx)
}

// explicitGuards returns the specified flags, by the names of their guards. A gateway that is told to require certificates
// and still requires none, because it has no TLS, does not do what its operator has chosen.
func (c Config) explicitGuards() []string {
	flags := slices.DeleteFunc(slices.Clone(c.specified), func(name string) bool { return name == "client-cert-auth" && c.TLS.ClientCertAuth })
	if slices.Contains(flags, "client-listen") {
		flags = append(flags, "listen-client-urls")
	}
	return flags
}
