package stored_test

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
	"github.com/quartet-kv/quartet/stored/offline"
)

// swapFixture is a stopped store on Pebble, whose data the log no longer has.
type swapFixture struct {
	*cluster
	dir     string
	witness running
}

func newSwapFixture(t *testing.T) swapFixture {
	t.Parallel()
	c, cfg, witness := stoppedStore(t, stored.EnginePebble)
	c.log.Truncate(uint64(c.log.Last().Index))
	return swapFixture{c, cfg.DataDir, witness}
}

// requireServes starts a store with the flag. It must serve all data on the engine want, and leave no other files.
func (f swapFixture) requireServes(dir, flag, want string) {
	f.t.Helper()
	r := f.start("store", config(flag, dir))
	f.revision(r.client)
	f.sameRows(f.witness.client, r.client)
	if s := f.status(r.client); s.Engine != want || s.IndexRebuilds != 0 {
		f.t.Errorf("--engine=%s: the store runs on %s after %d rebuilds; want %s and none", flag, s.Engine, s.IndexRebuilds, want)
	}
	r.stop()
	stores, _ := filepath.Glob(filepath.Join(dir, "*", "segments"))
	left, _ := filepath.Glob(filepath.Join(dir, "*", "to-*"))
	if !slices.Equal(stores, []string{filepath.Join(dir, want, "segments")}) || len(left) > 0 {
		f.t.Errorf("--engine=%s leaves %v and %v", flag, stores, left)
	}
}

// requireRefuses starts a store, which must end with the reason and change no file.
func (f swapFixture) requireRefuses(cfg stored.Config, deps stored.Deps, reason string) {
	f.t.Helper()
	before := filesIn(f.t, cfg.DataDir)
	deps.Dialer = f.fabric
	s, err := stored.New(cfg, deps)
	if err == nil {
		err = s.Run(f.ctx)
	}
	if err == nil || !strings.Contains(err.Error(), reason) {
		f.t.Errorf("got %v, want %q", err, reason)
	}
	if !maps.Equal(before, filesIn(f.t, cfg.DataDir)) {
		f.t.Errorf("the files have changed after %v", err)
	}
}

func filesIn(t testing.TB, dir string) map[string]string {
	files := map[string]string{}
	must(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		var raw []byte
		if err == nil && !e.IsDir() {
			raw, err = os.ReadFile(path)
		}
		files[path] = string(raw)
		return err
	}))
	return files
}

func TestSwapAtStart(t *testing.T) {
	f := newSwapFixture(t)
	kept, aside := filepath.Join(f.dir, "pebble.kept-1"), filepath.Join(f.dir, "pebble.aside")
	must(t, errors.Join(os.Mkdir(kept, 0o700), os.Mkdir(aside, 0o700)))
	f.requireServes(f.dir, stored.EngineBadger, stored.EngineBadger)
	if left, _ := filepath.Glob(filepath.Join(f.dir, "pebble*")); !slices.Equal(left, []string{kept}) {
		t.Errorf("the old engine leaves %v, want only the kept store", left)
	}
	f.requireServes(f.dir, stored.EnginePebble, stored.EnginePebble)
	f.requireServes(f.dir, "", stored.EnginePebble)

	log := slog.New(slog.DiscardHandler)
	if info, err := offline.Verify(f.dir, "", log, nil); err != nil || info.Keys == 0 {
		t.Errorf("Verify found %d keys and %v", info.Keys, err)
	}
	if _, err := offline.Verify(f.dir, stored.EngineBadger, log, nil); err == nil || !strings.Contains(err.Error(), "engine pebble") {
		t.Errorf("Verify with the wrong engine returned %v", err)
	}
}

func TestHealthWaitsForTheSwap(t *testing.T) {
	f := newSwapFixture(t)
	var servingSince atomic.Pointer[storepb.Status]
	r := startWith(t, f.log, config(stored.EngineBadger, f.dir), stored.Deps{}, func(t testing.TB, s *stored.Stored) (grpc.ClientConnInterface, func()) {
		s.ReportHealth(func(serving bool) {
			if status, _ := s.GetStatus(f.ctx, nil); serving {
				servingSince.CompareAndSwap(nil, status)
			}
		})
		return inprocServer(t, s)
	})
	defer r.stop()
	f.waitUntil("the store is healthy", func() bool { return servingSince.Load() != nil })
	if s := servingSince.Load(); s.Filling || s.Keys == 0 {
		t.Errorf("the store was healthy with the status %v", s)
	}
}

// The guard fails every change of a file from the nth on, which leaves what a kill would leave.
func TestSwapStoppedAtEveryChange(t *testing.T) {
	if testing.Short() {
		t.Skip("swaps the engine many times")
	}
	f := newSwapFixture(t)
	errKilled, log := errors.New("killed"), slog.New(slog.DiscardHandler)
	for n, finished := 0, false; !finished; n++ {
		flags := []string{"", stored.EnginePebble, stored.EngineBadger}
		if !*full {
			flags = flags[n%len(flags):][:1]
		}
		for _, flag := range flags {
			dir, left := t.TempDir(), n
			must(t, os.CopyFS(dir, os.DirFS(f.dir)))
			from := datadir.Dir{DataDir: dir, Engine: stored.EnginePebble, SmallProfile: true, Log: log, Guard: func() error {
				if left--; left < 0 {
					return errKilled
				}
				return nil
			}}
			to := from
			to.Engine = stored.EngineBadger
			err := from.Swap(&to, datadir.Quietly)
			if finished = left >= 0; finished {
				must(t, err)
			}
			present := stored.EnginePebble
			if _, err := os.Stat(to.StorePath()); err == nil {
				present = stored.EngineBadger
			}
			f.requireServes(dir, flag, cmp.Or(flag, present))
		}
	}
}

func TestRefusedSwapChangesNothing(t *testing.T) {
	f := newSwapFixture(t)
	cfg := config(stored.EngineBadger, f.dir)
	f.requireRefuses(cfg, stored.Deps{}.WithFreeSpace(func() int64 { return 1 << 20 }), "disk is too small")
	f.requireRefuses(cfg, stored.Deps{}.WithIndex(func(e engine.Engine) engine.Engine { return failingIndex{e} }), "still has pebble")
	f.requireRefuses(cfg, stored.Deps{}.WithIndex(func(e engine.Engine) engine.Engine { return forgetfulIndex{e} }), "still has pebble")
	f.requireRefuses(config(stored.EngineMemory, f.dir), stored.Deps{}, "holds a store of the engine pebble")
	for _, cfg.Engine = range []string{"", stored.EngineBadger} {
		for _, option := range []string{"no-such-option=1", "no value"} {
			cfg.EngineOptions = []string{option}
			f.requireRefuses(cfg, stored.Deps{}, "--engine-option")
		}
	}
}

// forgetfulIndex drops all rows without an error.
type forgetfulIndex struct{ engine.Engine }

func (forgetfulIndex) Write([]engine.Row) error { return nil }

func TestSwapFromAnEngineThatTheProgramLacks(t *testing.T) {
	f := newSwapFixture(t)
	must(t, os.Rename(filepath.Join(f.dir, "pebble"), filepath.Join(f.dir, "abacus")))
	f.requireRefuses(config("", f.dir), stored.Deps{}, "abacus, which this program does not have")
	f.requireServes(f.dir, stored.EngineBadger, stored.EngineBadger)
}

// The directory of a fenced store may have been renamed. A swap would remove the fence without a repair.
func TestSwapKeepsTheFenceOfARenamedStore(t *testing.T) {
	f := newSwapFixture(t)
	must(t, (&datadir.Dir{DataDir: f.dir, Engine: stored.EnginePebble}).Fence(datadir.FenceNote{Reason: "diverged", Diverged: true}))
	must(t, os.Rename(filepath.Join(f.dir, "pebble"), filepath.Join(f.dir, "old")))
	for _, name := range []string{stored.EnginePebble, stored.EngineBadger} {
		cfg := config(name, f.dir)
		if _, _, err := cfg.ChooseEngine(); err == nil || !strings.Contains(err.Error(), "fenced") {
			t.Errorf("--engine=%s accepts the fenced store: %v", name, err)
		}
	}
}

// Releases 0.2.0 and 0.3.0 removed the index before they renamed the store.
func TestSwapAfterAnInterruptedConvert(t *testing.T) {
	f := newSwapFixture(t)
	must(t, os.Remove(filepath.Join(f.dir, "pebble", "BLOCKS")))
	f.requireServes(f.dir, stored.EngineBadger, stored.EngineBadger)
}

func TestSwapFromFormat1(t *testing.T) {
	t.Parallel()
	o := newOldStore(t, stored.EnginePebble)
	o.config.Engine = stored.EngineBadger
	o.requireServes()
}

func TestSwapKeepsTheEvidenceOfCorruption(t *testing.T) {
	if testing.Short() {
		t.Skip("swaps the engine of large stores")
	}
	for _, fault := range []string{"segment", "manifest"} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			c, cfg := newCluster(t), config(stored.EnginePebble, t.TempDir())
			dir := filepath.Join(cfg.DataDir, cfg.Engine)
			c.log.SetMembers(storetest.MemberID, &consensuspb.Member{Id: storetest.MemberID, ConsensusAddress: "consensus"})
			witness, r := c.start("witness", config(stored.EngineMemory, "")), c.start("store", cfg)
			s := c.write(witness.client)
			c.revision(r.client)
			r.stop()
			rollBack := saveFiles(t, dir, "segments/MANIFEST")
			for i := range 10 { // more than the write buffer
				s.Put(fmt.Sprint("new", i), rowstoretest.Noise(1<<20))
			}
			r = c.start("store", cfg)
			c.revision(r.client)
			r.stop()
			c.log.Truncate(uint64(c.log.Last().Index))
			if fault == "segment" {
				damage(t, filepath.Join(dir, "segments", "*.seg"))
			} else {
				rollBack()
			}
			before := filesIn(t, dir)
			cfg.Engine, cfg.RepairsPerDay = stored.EngineBadger, 0
			for range 2 { // the second start finds the fence
				r = c.start("store", cfg)
				c.waitBlocked(r.client, "salvage")
				r.stop()
				if !maps.Equal(before, filesIn(t, dir)) {
					t.Fatal("the files of the store have changed")
				}
			}
		})
	}
}

func TestSwapFollowsTheRepair(t *testing.T) {
	t.Parallel()
	c, a, b, _ := withMajority(t)
	cfg := config(stored.EnginePebble, t.TempDir())
	c.corruptStore(t, c.start("odd", cfg), cfg, a, b)
	cfg.Engine = stored.EngineBadger
	for range 2 { // the repair still counts after a restart
		odd := c.start("odd", cfg)
		c.waitRepaired(odd, a, 1)
		odd.stop()
	}
	if left, _ := filepath.Glob(filepath.Join(cfg.DataDir, "pebble*")); len(left) > 0 {
		t.Errorf("the old engine leaves %v", left)
	}
}
