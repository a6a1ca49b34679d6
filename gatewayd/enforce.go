package gatewayd

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/gatewayd/internal/fleet"
	"github.com/quartet-kv/quartet/gatewayd/internal/identity"
	"github.com/quartet-kv/quartet/gatewayd/internal/inherit"
	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

const (
	// comparePause is the pause between two attempts to read the registered gateways.
	comparePause = 100 * time.Millisecond
	// exitPause separates the exits of gateways that lack a guard. With --registration-ttl, the pause is exitPauseTTLs of
	// those, but at least exitPauseMin, because gateways notice a change up to one round apart.
	exitPause     = time.Minute
	exitPauseTTLs = 4
	exitPauseMin  = 3 * fleet.Period
)

// guardCheck keeps a separate gateway from being a way around the members' guards.
type guardCheck struct {
	enforcer  inherit.Enforcer
	directory *cluster.Directory
	log       *slog.Logger
	// config has the guards that the gateway has adopted so far.
	config atomic.Pointer[Config]
	// narrow applies adopted guards to the HTTP routes. The wiring sets it before run.
	narrow func(cors []string, withoutJSON bool)
	// passed is closed once the gateway may serve keys. Until then, it behaves like a gateway that reaches no store.
	passed chan struct{}
	// exitAt is zero unless the gateway lacks a guard of all members.
	exitAt time.Time
}

func newGuardCheck(c Config, self identity.Gateway, directory *cluster.Directory, log *slog.Logger) *guardCheck {
	row := &logpb.Gateway{Name: self.Name, ClientUrls: self.ClientURLs, Settings: self.Settings}
	g := &guardCheck{enforcer: c.enforcer(row), directory: directory, log: log, passed: make(chan struct{})}
	g.config.Store(&c)
	return g
}

// start makes the check for a starting gateway. In the split mode or with a configuration file, the check needs the
// registered gateways, so it passes only once a store has listed them.
func (g *guardCheck) start(ctx context.Context) error {
	view := g.directory.View()
	status, unknown := members.StoreStatus(ctx, g.directory, view.Leader)
	err := g.enforcer.AtStart(view, status.GetGateways())
	needsStore := inherit.IsSplit(view) || len(g.enforcer.Filed) > 0
	if err == nil && (unknown == nil || !needsStore) {
		close(g.passed)
	}
	return err
}

// run repeats start until it has passed, and then follows the members. It returns the reason to stop, or ctx's error.
func (g *guardCheck) run(ctx context.Context) (err error) {
	for err == nil {
		select {
		case <-g.passed:
			err = cmp.Or(clock.Sleep(ctx, clock.UntilNext(fleet.Period)), g.follow(ctx))
		default:
			err = cmp.Or(clock.Sleep(ctx, comparePause), g.start(ctx))
		}
	}
	return err
}

// follow adopts the members' stricter guards. If one cannot be adopted, it returns an error at this gateway's turn to exit.
func (g *guardCheck) follow(ctx context.Context) error {
	view := g.directory.View()
	g.adopt(view)
	weaker := g.enforcer.WhileRunning(view)
	switch {
	case weaker == nil && !g.exitAt.IsZero():
		g.exitAt = time.Time{}
		g.log.Info("this gateway no longer lacks a guard of all members; it keeps serving")
	case weaker == nil:
	case g.exitAt.IsZero():
		status, err := members.StoreStatus(ctx, g.directory, view.Leader)
		if err == nil { // otherwise the next round asks again
			delay := g.exitDelay(status.Gateways)
			g.exitAt = time.Now().Add(delay)
			g.log.Error("this gateway lacks a guard that all members have; it will exit unless it is restarted with the guard", "in", delay, "err", weaker)
		}
	case time.Now().After(g.exitAt):
		return weaker
	}
	return nil
}

// exitDelay gives each separate gateway its own turn, in the order of the names. No gateway exits at once.
func (g *guardCheck) exitDelay(registered []*logpb.Gateway) time.Duration {
	pause := max(cmp.Or(exitPauseTTLs*g.config.Load().RegistrationTTL, exitPause), exitPauseMin)
	delay := pause
	for _, other := range registered {
		if other.Separate && other.Name < g.enforcer.Self.Name {
			delay += pause
		}
	}
	return delay
}

// adopt makes the inherited guards as strict as those of most members. One member's mistake thus changes nothing.
func (g *guardCheck) adopt(view cluster.View) {
	before := g.config.Load()
	c := before.narrowed(view, inherit.Majority(view), g.enforcer.Chosen)
	if c.WithoutJSON == before.WithoutJSON && slices.Equal(c.CORS, before.CORS) {
		return
	}
	g.narrow(c.CORS, c.WithoutJSON)
	g.enforcer.Self.Settings = c.registeredSettings()
	g.config.Store(&c)
	g.log.Warn("adopted a stricter guard from the members; only a restart widens it again",
		"cors", inherit.Brief(strings.Join(c.CORS, ",")), "without-json", c.WithoutJSON)
}

// current returns c with the guards that the gateway has adopted since its start.
func (c *Config) current() *Config {
	if c.guards == nil {
		return c
	}
	return c.guards.config.Load()
}

// enforcer returns the Enforcer of a gateway that registers as self. --client-listen is a choice only if an address has a
// scheme. --client-cert-auth is one only if it is false, because true has no effect on a port without TLS.
func (c Config) enforcer(self *logpb.Gateway) inherit.Enforcer {
	e := inherit.Enforcer{Self: self, Filed: map[string]*pflag.Flag{}}
	hasScheme := slices.ContainsFunc(c.ClientListen, func(addr string) bool { return strings.Contains(addr, "://") })
	for name, f := range c.specified {
		switch {
		case settings.FileLine(f) != "":
			e.Filed[name] = f
		case name == "client-listen" && hasScheme:
			e.Chosen = append(e.Chosen, "listen-client-urls")
		case name != "client-cert-auth" || !c.TLS.ClientCertAuth:
			e.Chosen = append(e.Chosen, name)
		}
	}
	return e
}
