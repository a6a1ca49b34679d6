package robustness

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/deploy/test/machines"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

const (
	// slowWrite is longer than a leader may take for one.
	slowWrite = 3 * time.Second
	// syncWithin is longer than a store leaves anything unsynced, but for a burst of deletes.
	syncWithin = 15 * time.Second
	// spaceLeft is less than a store wants to have left.
	spaceLeft = 1 << 20
)

// slowDisk slows the leader's down until another member leads.
func slowDisk(_ context.Context, s *scene, _ *rand.Rand, say func(string, ...any)) error {
	ctx, cancel := mending()
	defer cancel()
	led := 0
	leads := func() (n int) { n, _, _ = s.Leader(ctx); return n } // 0 while nobody does
	if err := until(ctx, "a leader", func() bool { led = leads(); return led != 0 }); err != nil {
		return err
	}
	say("of the leader m%d", led)
	disk := s.disks[led-1]
	disk.Set(machines.DiskFault{Slow: slowWrite})
	err := until(ctx, "another leader", func() bool { n := leads(); return n != 0 && n != led })
	disk.Set(machines.DiskFault{})
	return errors.Join(err, s.WaitReady(ctx))
}

// failingSync must end whoever asks for it: what he was told to keep may be lost.
func failingSync(_ context.Context, s *scene, r *rand.Rand, say func(string, ...any)) error {
	ctx, cancel := mending()
	defer cancel()
	n := r.IntN(members)
	host := fmt.Sprintf("m%d", n+1)
	say("of %s", host)
	names := s.keepers(host)
	var storeAsked atomic.Bool
	s.disks[n].Set(machines.DiskFault{SyncFails: true, OnFailedSync: func(path string) {
		if strings.HasPrefix(path, "store/") {
			storeAsked.Store(true)
		}
	}})
	began := time.Now()
	err := until(ctx, fmt.Sprintf("the end of %v", names), func() bool {
		left := s.keepers(host)
		if len(left) == 1 && left[0] != names[0] && time.Since(began) > syncWithin && !storeAsked.Load() {
			say("%s had nothing to sync", left[0]) // its log ended before it was sent anything
			return s.Kill(ctx, left[0]) == nil
		}
		return len(left) == 0
	})
	s.disks[n].Set(machines.DiskFault{})
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := s.Restart(name); err != nil {
			return err
		}
	}
	return s.healthy(names)
}

// fullDisk has writes refused until there is room again.
func fullDisk(_ context.Context, s *scene, r *rand.Rand, say func(string, ...any)) error {
	ctx, cancel := mending()
	defer cancel()
	n := r.IntN(members)
	say("of m%d", n+1)
	cl, err := s.Client()
	if err != nil {
		return err
	}
	defer cl.Close()
	if err := s.waitFilled(ctx, n+1); err != nil { // else it ends, saying that its disk is too small
		return err
	}
	put := func() error { _, err := cl.Put(ctx, "full", "no"); return err }
	s.disks[n].Set(machines.DiskFault{Left: spaceLeft})
	err = until(ctx, "a refusal", func() bool { return errors.Is(put(), rpctypes.ErrNoSpace) })
	s.disks[n].Set(machines.DiskFault{})
	return errors.Join(err, until(ctx, "a write", func() bool { return put() == nil }))
}

// waitFilled waits until a member's store has a state, if it is a process of its own.
func (s *scene) waitFilled(ctx context.Context, member int) error {
	dialer := dial.NewGRPC()
	defer dialer.Close()
	for _, p := range s.Processes() {
		if p.Name != fmt.Sprintf("stored-%d", member) {
			continue
		}
		conn, err := dialer.Dial(p.Address, dial.Control)
		if err != nil {
			return err
		}
		return until(ctx, "the state of "+p.Name, func() bool {
			status, err := storepb.NewStoreClient(conn).GetStatus(ctx, &storepb.GetStatusRequest{})
			return err == nil && status.GetApplied().GetIndex() > 0
		})
	}
	return nil
}

// rebuildMessage is what a store logs when it finds its index corrupt.
const rebuildMessage = "the index is corrupt; the store rebuilds"

// powerCut kills a member, and takes back a random share of the writes that its disk has not synced.
func powerCut(_ context.Context, s *scene, r *rand.Rand, say func(string, ...any)) error {
	ctx, cancel := mending()
	defer cancel()
	n := r.IntN(members)
	host := fmt.Sprintf("m%d", n+1)
	names := s.keepers(host)
	rebuilds := func() (count int) {
		for _, name := range names {
			count += strings.Count(s.Log(name), rebuildMessage)
		}
		return count
	}
	before := rebuilds()
	for _, name := range names {
		if err := s.Kill(ctx, name); err != nil {
			return err
		}
	}
	lost, err := s.disks[n].PowerCut(25*(1+r.IntN(4)), rand.New(rand.NewPCG(r.Uint64(), 0)))
	if err != nil {
		return err
	}
	say("of %s, which loses %d pages", host, lost)
	for _, name := range names {
		if err := s.Restart(name); err != nil {
			return err
		}
	}
	if err := s.healthy(names); err != nil {
		return err
	}
	if !s.selfHeal && rebuilds() > before { // otherwise the store may have found earlier damage
		return fmt.Errorf("the engine of %s has lost synced rows", host)
	}
	return nil
}
