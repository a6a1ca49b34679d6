package gatewayd

import (
	"context"
	"sync"

	"github.com/quartet-kv/quartet/gatewayd/internal/authn"
	"github.com/quartet-kv/quartet/services/clock"
)

// RootPasswordVariable is the environment variable with which Bitnami's image of etcd enables auth.
const RootPasswordVariable = "ETCD_ROOT_PASSWORD"

// initialAuth carries out Config.RootPasswordFile or Config.NewClusterPassword before the gateway accepts clients.
type initialAuth struct {
	config Config
	deps   Deps
	fronts []*front
	guard  *authn.Guard
	done   chan struct{}
}

func newInitialAuth(c Config, d Deps, fronts []*front, guard *authn.Guard) *initialAuth {
	return &initialAuth{config: c, deps: d, fronts: fronts, guard: guard, done: make(chan struct{})}
}

// source names the setting that gives root's password, or returns "" if there is none.
func (a *initialAuth) source() string {
	switch {
	case a.config.RootPasswordFile != "":
		return "--root-password-file"
	case a.config.RootPassword != "":
		return "the variable for root's password"
	case a.config.NewClusterPassword != "":
		return RootPasswordVariable
	}
	return ""
}

// loaded is closed once the gateway has the users and roles with which it serves its first client.
func (a *initialAuth) loaded() <-chan struct{} {
	if a.source() == "" {
		return a.guard.Loaded()
	}
	return a.done
}

// enable returns nil when clients may be served. During a long wait it responds to probes.
func (a *initialAuth) enable(ctx context.Context) error {
	if a.source() == "" {
		return nil
	}
	reason := func() string {
		return a.source() + " is set, and no store reports that auth has been enabled; enabling it needs a quorum"
	}
	waiting, endStandby := context.WithCancel(ctx)
	var standby sync.WaitGroup
	for _, f := range a.fronts {
		standby.Go(func() {
			if clock.Sleep(waiting, standbyDelay) == nil {
				f.serveStandby(waiting, standbyHandler(a.config, a.deps, f, reason))
			}
		})
	}
	err := a.applyPassword(ctx)
	endStandby()
	standby.Wait()
	if err == nil {
		close(a.done)
	}
	return err
}

// applyPassword enables auth. RootPasswordVariable does not enable it for existing data, whose clients have no password.
func (a *initialAuth) applyPassword(ctx context.Context) error {
	if a.config.rootPassword != "" {
		return a.guard.EnableOnce(ctx, a.config.rootPassword, a.source())
	}
	used, err := a.guard.UsedWithoutAuth(ctx)
	switch {
	case err != nil:
		return err
	case used:
		a.guard.Log.Warn(RootPasswordVariable + " is ignored, because the cluster already has data; auth is not enabled, and every client has full access; " +
			"enable auth with etcdctl or --root-password-file, or remove the variable")
		return nil
	}
	return a.guard.EnableOnce(ctx, a.config.NewClusterPassword, a.source())
}
