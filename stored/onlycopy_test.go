package stored_test

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/internal/diskspace"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
	"github.com/quartet-kv/quartet/stored/offline"
)

// segmentFiles returns the content of all segments below a data directory, by name.
func segmentFiles(t *testing.T, dir string) map[string]string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, "segments", "*.seg"))
	must(t, err)
	files := make(map[string]string)
	for _, path := range paths {
		raw, err := os.ReadFile(path)
		must(t, err)
		files[filepath.Base(path)] = string(raw)
	}
	return files
}

func sameSegments(t *testing.T, dir string, want map[string]string) {
	t.Helper()
	if got := segmentFiles(t, dir); len(want) == 0 || !maps.Equal(got, want) {
		t.Fatalf("the segments have changed: %v, and before %v", slices.Sorted(maps.Keys(got)), slices.Sorted(maps.Keys(want)))
	}
}

// saveFiles copies some entries of dir, and returns a function that puts the copies back.
func saveFiles(t *testing.T, dir string, names ...string) (rollBack func()) {
	t.Helper()
	saved := t.TempDir()
	must(t, os.CopyFS(saved, os.DirFS(dir)))
	return func() {
		for _, name := range names {
			must(t, os.RemoveAll(filepath.Join(dir, name)))
			must(t, os.Rename(filepath.Join(saved, name), filepath.Join(dir, name)))
		}
	}
}

func (c *cluster) waitBlocked(client storepb.StoreClient, reason string) {
	c.t.Helper()
	c.waitUntil("the store waits because of "+reason, func() bool { return strings.Contains(c.status(client).Waiting, reason) })
}

func TestStaleManifestDestroysNothing(t *testing.T) {
	if testing.Short() {
		t.Skip("fills several segments")
	}
	for name, k := range map[string]struct {
		stale     []string
		truncated bool
		reason    string
	}{
		"the log has the rest": {stale: []string{"segments/MANIFEST"}},
		"the index is newer":   {stale: []string{"segments/MANIFEST"}, truncated: true, reason: "salvage"},
		"the index is as old":  {stale: []string{"segments/MANIFEST", "BLOCKS", "index"}, truncated: true, reason: "no other member"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, cfg := newCluster(t), config(stored.EnginePebble, t.TempDir())
			dir := filepath.Join(cfg.DataDir, cfg.Engine)
			c.log.SetMembers(storetest.MemberID, &consensuspb.Member{Id: storetest.MemberID, ConsensusAddress: "consensus"})
			witness, r := c.start("witness", config(stored.EngineMemory, "")), c.start("store", cfg)
			s := c.write(witness.client)
			c.revision(r.client)
			r.stop()
			rollBack := saveFiles(t, dir, k.stale...)
			for i := range 35 { // more than a segment
				s.Put(fmt.Sprint("new", i), rowstoretest.Noise(1<<20))
			}
			r = c.start("store", cfg)
			c.revision(r.client)
			r.stop()
			rollBack()
			before := segmentFiles(t, dir)
			if !k.truncated {
				r = c.start("store", cfg)
				c.waitRebuilt(r.client)
				c.sameHash(witness.client, r.client)
				return
			}
			c.log.Truncate(uint64(c.log.Last().Index))
			if _, err := offline.Rebuild(cfg.DataDir, cfg.Engine, slog.New(slog.DiscardHandler), nil); (err != nil) != (k.reason == "salvage") {
				t.Errorf("Rebuild returned %v", err)
			}
			r = c.start("store", cfg)
			c.waitBlocked(r.client, k.reason)
			r.stop()
			sameSegments(t, dir, before)
		})
	}
}

func TestRolledBackLogLeavesTheStoreAlone(t *testing.T) {
	c, cfg, _ := stoppedStore(t, stored.EngineBadger)
	dir := filepath.Join(cfg.DataDir, cfg.Engine)
	before := segmentFiles(t, dir)
	s, err := stored.New(cfg, stored.Deps{Dialer: newCluster(t).fabric})
	must(t, err)
	if err := s.Run(c.ctx); err == nil || !strings.Contains(err.Error(), "log repair") {
		t.Errorf("Run returned %v", err)
	}
	sameSegments(t, dir, before)
}

func TestLaterEpochKeepsTheOldStore(t *testing.T) {
	c, cfg, witness := stoppedStore(t, stored.EngineBadger)
	witness.stop()
	before := segmentFiles(t, filepath.Join(cfg.DataDir, cfg.Engine))
	c.log.SetEpoch(2)
	for range 2 {
		r := c.start("store", cfg)
		c.waitUntil("the store follows the epoch", func() bool { return c.status(r.client).Synced.GetEpoch() == 2 })
		r.stop()
	}
	kept, err := filepath.Glob(filepath.Join(cfg.DataDir, "badger.kept-*"))
	if err != nil || len(kept) != 1 {
		t.Fatalf("kept stores: %v, %v", kept, err)
	}
	sameSegments(t, kept[0], before)
}

// behind returns a stopped store that the log has left behind, and its two peers.
func behind(t *testing.T, c *cluster) (cfg stored.Config, a, b running) {
	cfg = config(stored.EngineBadger, t.TempDir())
	cfg.DiskReserveBytes = 0
	a, b = c.start("a", config(stored.EngineMemory, "")), c.start("b", config(stored.EngineMemory, ""))
	c.log.SetMembers(0, member(storetest.MemberID, "store"), member(2, "a"), member(3, "b"))
	r, s := c.start("store", cfg), c.write(a.client)
	c.revision(r.client)
	r.stop()
	s.Put("missed", "1")
	c.revision(b.client)
	c.log.Truncate(uint64(c.log.Last().Index))
	return cfg, a, b
}

func TestUnfinishedTransferKeepsTheStore(t *testing.T) {
	c, reached := newCluster(t), make(chan struct{}, 100)
	c.spoil = func(s storepb.StoreServer) storepb.StoreServer { return stuck{s, reached} }
	cfg, _, _ := behind(t, c)
	dir := filepath.Join(cfg.DataDir, cfg.Engine)
	before := segmentFiles(t, dir)
	for _, fenced := range []bool{false, true} {
		if fenced { // and disarmed
			must(t, os.WriteFile(dir+".fenced", []byte(`{"Reason":"test","Raised":1}`), 0o600))
		}
		r := c.start("store", cfg)
		<-reached
		c.waitUntil("the copy has begun", func() bool { _, err := os.Stat(dir + ".filling"); return err == nil })
		r.stop()
		sameSegments(t, dir, before)
	}
}

func TestTransferOnASmallDisk(t *testing.T) {
	c, asked := newCluster(t), make(chan string, 100)
	c.spoil = func(s storepb.StoreServer) storepb.StoreServer { return witness{s, "peer", asked} }
	cfg, a, b := behind(t, c)
	dir := filepath.Join(cfg.DataDir, cfg.Engine)
	must(t, os.WriteFile(filepath.Join(dir, "ballast"), make([]byte, 16<<20), 0o600))
	before := segmentFiles(t, dir)
	var size atomic.Int64
	deps := stored.Deps{Dialer: c.fabric}.WithFreeSpace(func() int64 { return size.Load() - diskspace.Used(dir) })

	size.Store(30 << 20)
	r := startWith(t, c.log, cfg, deps, inprocServer)
	c.waitBlocked(r.client, "too small")
	b.stop()
	size.Store(45 << 20)
	c.waitBlocked(r.client, "quorum")
	if sameSegments(t, dir, before); len(asked) > 0 {
		t.Error("the store has started a transfer that it cannot finish")
	}
	c.start("b", config(stored.EngineMemory, ""))
	c.revision(r.client)
	c.sameRows(a.client, r.client)
}

func TestIndexThatCannotBeOpenedIsRebuilt(t *testing.T) {
	for _, kind := range diskEngines {
		c, cfg, witness := stoppedStore(t, kind)
		index := filepath.Join(cfg.DataDir, kind, "index")
		must(t, errors.Join(os.RemoveAll(index), os.WriteFile(index, nil, 0o600)))
		r := c.start("store", cfg)
		c.waitRebuilt(r.client)
		c.sameHash(witness.client, r.client)
	}
}

func TestFencedStoreReclaimsAKilledTransfer(t *testing.T) {
	c := newCluster(t)
	cfg, a, _ := behind(t, c)
	dir := filepath.Join(cfg.DataDir, cfg.Engine)
	must(t, os.WriteFile(dir+".fenced", []byte(`{"Reason":"test","Raised":1}`), 0o600))
	left := []string{dir + ".filling", filepath.Join(cfg.DataDir, "temporary-1")}
	for _, path := range left {
		must(t, errors.Join(os.Mkdir(path, 0o700), os.WriteFile(filepath.Join(path, "rows"), []byte("rows"), 0o600)))
	}
	r := startWith(t, c.log, cfg, stored.Deps{Dialer: c.fabric}.WithFreeSpace(func() int64 {
		if _, err := os.Stat(left[1]); err == nil {
			return 0
		}
		return 1 << 30
	}), inprocServer)
	c.waitUntil("the store has decided", func() bool { s := c.status(r.client); return s.Waiting != "" || s.Applied.GetIndex() > 0 })
	if reason := c.status(r.client).Waiting; reason != "" {
		t.Fatal(reason)
	}
	c.revision(r.client)
	c.sameRows(a.client, r.client)
}

func TestFailedWriteOfATransferEndsTheDaemon(t *testing.T) {
	c := newCluster(t)
	cfg, _, _ := behind(t, c)
	dir := filepath.Join(cfg.DataDir, cfg.Engine)
	before := segmentFiles(t, dir)
	var opened atomic.Int64
	wrap := func(e engine.Engine) engine.Engine {
		if opened.Add(1) == 1 {
			return e
		}
		return closes{e, func() error { return syscall.EIO }}
	}
	s, err := stored.New(cfg, stored.Deps{Dialer: c.fabric}.WithIndex(wrap))
	must(t, err)
	if err := s.Run(c.ctx); !errors.Is(err, syscall.EIO) {
		t.Errorf("Run returned %v", err)
	}
	sameSegments(t, dir, before)
}
