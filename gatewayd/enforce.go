package gatewayd

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/fleet"
	"github.com/quartet-kv/quartet/gatewayd/internal/identity"
	"github.com/quartet-kv/quartet/gatewayd/internal/inherit"
	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// comparePause is the pause between two attempts to read the registered gateways.
const comparePause = 100 * time.Millisecond

// guardCheck stops a separate gateway that lacks a guard on access.
type guardCheck struct {
	enforcer  inherit.Enforcer
	directory *cluster.Directory
	// passed is closed once the gateway may serve keys. Until then, it behaves like a gateway that reaches no store.
	passed chan struct{}
}

func newGuardCheck(c Config, self identity.Gateway, directory *cluster.Directory) *guardCheck {
	row := &logpb.Gateway{Name: self.Name, ClientUrls: self.ClientURLs, Settings: self.Settings}
	return &guardCheck{enforcer: inherit.Enforcer{Self: row, Explicit: c.explicitGuards()}, directory: directory, passed: make(chan struct{})}
}

// start makes the check for a starting gateway. In the split mode it passes only once a store has listed the other gateways.
func (g *guardCheck) start(ctx context.Context) error {
	view := g.directory.View()
	status, unknown := members.StoreStatus(ctx, g.directory, view.Leader)
	err := g.enforcer.AtStart(view, status.GetGateways())
	if err == nil && (unknown == nil || !inherit.IsSplit(view)) {
		close(g.passed)
	}
	return err
}

// run repeats start until it has passed, and then follows the members. It returns the reason to stop, or ctx's error.
func (g *guardCheck) run(ctx context.Context) (err error) {
	for err == nil {
		select {
		case <-g.passed:
			err = cmp.Or(clock.Sleep(ctx, clock.UntilNext(fleet.Period)), g.enforcer.WhileRunning(g.directory.View()))
		default:
			err = cmp.Or(clock.Sleep(ctx, comparePause), g.start(ctx))
		}
	}
	return err
}

// explicitGuards names the guards that the operator has set explicitly. --client-listen counts only if an address has a
// scheme. --client-cert-auth counts only if it is false, because true has no effect on a port without TLS.
func (c Config) explicitGuards() []string {
	flags := slices.DeleteFunc(slices.Clone(c.specified), func(name string) bool { return name == "client-cert-auth" && c.TLS.ClientCertAuth })
	if slices.ContainsFunc(c.ClientListen, func(addr string) bool { return strings.Contains(addr, "://") }) {
		flags = append(flags, "listen-client-urls")
	}
	return flags
}
