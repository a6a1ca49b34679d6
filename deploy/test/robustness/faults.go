package robustness

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	faultShortest = 200 * time.Millisecond
	faultLongest  = 4 * time.Second
	// healWithin is for a fault to show what it is to show, and for the cluster to be
	// whole after it.
	healWithin = 2 * time.Minute
	askEvery   = 50 * time.Millisecond
	// storesPause is longer than a session waits before it proposes again.
	storesPause = 3 * time.Second
	// leadersInARow are killed by one leader-loop.
	leadersInARow = 3
)

// fault is something that happens to a cluster. It says what it does, and returns when
// that is over and mended, which it hurries to do once ctx has ended.
type fault func(ctx context.Context, s *scene, r *rand.Rand, say func(string, ...any)) error

// faults by name, for -faults.
var faults = map[string]fault{
	"process": disturbed(anybody), "leader": disturbed(leader), "leader-loop": killLeaders, "all-stores": pauseStores, "scaling": scaleGateways,
	"partition": partition, "poor-network": poorNetwork,
	"slow-disk": slowDisk, "failing-sync": failingSync, "full-disk": fullDisk, "power-cut": powerCut,
	"compaction": compact, "defragmentation": defragment, "snapshot": snapshot,
	"new-member": replaceMember, "engine-swap": swapEngine, "repeating-bus": repeatingBus,
	"wipe": wipeAny, "damage": damageAny,
}

// possible leaves out what cannot happen to a cluster.
func (s *scene) possible(names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		switch name {
		case "partition", "poor-network", "slow-disk", "failing-sync", "full-disk", "power-cut":
			return s.network == nil
		case "all-stores", "scaling", "engine-swap", "repeating-bus":
			return s.Kind() != harness.Split
		case "leader", "leader-loop", "new-member": // all members are one process
			return s.Kind() == harness.Up
		case "wipe", "damage":
			return s.Kind() != harness.Compact && s.Kind() != harness.Split
		}
		return false
	})
}

// disturb lets one fault happen after another until ctx ends, each of them once before
// any comes again, and returns what they did.
func disturb(ctx context.Context, s *scene, names []string, r *rand.Rand) (done []string, err error) {
	for pause(ctx) == nil {
		for _, i := range r.Perm(len(names)) {
			if pause(ctx) != nil {
				return done, nil
			}
			began, what := time.Now(), names[i]
			say := func(format string, args ...any) { what += ", " + fmt.Sprintf(format, args...) }
			err := faults[names[i]](ctx, s, r, say)
			done = append(done, fmt.Sprintf("%s (%.1fs)", what, time.Since(began).Seconds()))
			if err != nil {
				return done, fmt.Errorf("%s: %w", what, err)
			}
		}
	}
	return done, nil
}

// lasts lets a fault go on for a while.
func (s *scene) lasts(ctx context.Context, r *rand.Rand) {
	_ = clock.Sleep(ctx, faultShortest+time.Duration(r.Int64N(int64(faultLongest-faultShortest)))) // its end is no reason not to mend
}

func pause(ctx context.Context) error { return clock.Sleep(ctx, askEvery) }

// mending is how long a fault may take beyond ctx.
func mending() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), healWithin)
}

// choice says which processes a fault is for.
type choice func(*scene, *rand.Rand) []string

// anybody is one process, or all of one host.
func anybody(s *scene, r *rand.Rand) []string {
	var names []string
	for _, p := range s.Processes() {
		if s.Kind() != harness.Split || p.Address != "" { // not the supervisor
			names = append(names, p.Name)
		}
	}
	name := names[r.IntN(len(names))]
	if r.IntN(3) == 0 {
		return s.on(hostOf(name))
	}
	return []string{name}
}

// leader is the process that leads, or could while there is none.
func leader(s *scene, r *rand.Rand) []string {
	ctx, cancel := mending()
	defer cancel()
	n, _, err := s.Leader(ctx)
	if err != nil {
		n = 1 + r.IntN(members)
	}
	if s.Kind() == harness.Split {
		return []string{fmt.Sprintf("consensusd-%d", n)}
	}
	return []string{fmt.Sprintf("m%d", n)}
}

// disturbed stops processes for a while, or kills them and starts them again.
func disturbed(victims choice) fault {
	return func(ctx context.Context, s *scene, r *rand.Rand, say func(string, ...any)) error {
		names := victims(s, r)
		does, begin, end := "killed", func(name string) error { return s.Kill(context.Background(), name) }, s.Restart
		if r.IntN(3) == 0 {
			does, begin, end = "paused", s.Pause, s.Resume
		}
		say("%v %s", names, does)
		for _, name := range names {
			if err := begin(name); err != nil {
				return err
			}
		}
		s.lasts(ctx, r)
		for _, name := range names {
			if err := end(name); err != nil {
				return err
			}
		}
		return s.healthy(names)
	}
}

// pauseStores stops all of them while the log goes on, which then has commands twice.
func pauseStores(ctx context.Context, s *scene, _ *rand.Rand, _ func(string, ...any)) (err error) {
	var names []string
	for _, p := range s.Processes() {
		if strings.HasPrefix(p.Name, "stored") {
			names, err = append(names, p.Name), errors.Join(err, s.Pause(p.Name))
		}
	}
	_ = clock.Sleep(ctx, storesPause) // its end is no reason not to mend
	for _, name := range names {
		err = errors.Join(err, s.Resume(name))
	}
	return errors.Join(err, s.healthy(names))
}

// killLeaders kills each leader as soon as it leads and the one before is back.
func killLeaders(ctx context.Context, s *scene, r *rand.Rand, say func(string, ...any)) error {
	for n := 0; n < leadersInARow && ctx.Err() == nil; n++ {
		names := leader(s, r)
		say("%v killed", names)
		if err := s.Kill(context.Background(), names[0]); err != nil {
			return err
		}
		if err := s.Restart(names[0]); err != nil {
			return err
		}
		if err := s.healthy(names); err != nil {
			return err
		}
		if err := s.ready(); err != nil {
			return err
		}
	}
	return nil
}

// ready waits until every endpoint has a quorum.
func (s *scene) ready() error {
	ctx, cancel := mending()
	defer cancel()
	return s.WaitReady(ctx)
}

// healthy waits until processes serve.
func (s *scene) healthy(names []string) error {
	ctx, cancel := mending()
	defer cancel()
	for _, name := range names {
		if err := s.WaitHealthy(ctx, name); err != nil {
			return err
		}
	}
	return nil
}
