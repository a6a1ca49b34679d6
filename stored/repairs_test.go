package stored_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

// corruptStore stops a store and corrupts data that only its peers still have.
func (c *cluster) corruptStore(t *testing.T, r running, cfg stored.Config, peers ...running) {
	t.Helper()
	last := uint64(c.log.Last().Index)
	for _, p := range append(peers, r) {
		c.revision(p.client)
	}
	r.stop()
	c.log.Truncate(last)
	segments, err := filepath.Glob(filepath.Join(cfg.DataDir, cfg.Engine, "segments", "*.seg"))
	must(t, err)
	must(t, os.Truncate(segments[0], 1000))
}

// waitRepaired waits until a store serves after that many repairs, and has cleared its alarm.
func (c *cluster) waitRepaired(r, peer running, repairs int) {
	c.t.Helper()
	c.waitUntil("the store is repaired", func() bool {
		s := c.status(r.client)
		return len(s.Repairs) == repairs && s.Revision > 0 && len(s.FencedMembers) == 0 && !s.RepairBlocked && !s.Repairing
	})
	c.revision(r.client)
	c.sameHash(peer.client, r.client)
}

func TestThirdRepairWaitsForTheDisarm(t *testing.T) {
	t.Parallel()
	c, a, b, s := withMajority(t)
	cfg := config(stored.EngineBadger, t.TempDir())
	odd := c.start("odd", cfg)
	for i := range 2 {
		c.corruptStore(t, odd, cfg, a, b)
		odd = c.start("odd", cfg)
		c.waitRepaired(odd, a, i+1)
	}
	c.corruptStore(t, odd, cfg, a, b)
	odd = c.start("odd", cfg)
	c.waitBlocked(odd.client, "has reached its limit")
	if got := c.status(odd.client); !got.RepairBlocked || len(got.Kept) > 0 || !strings.Contains(got.Repairs[0].Cause, "corrupt") {
		t.Errorf("status: %v", got)
	}
	isFencedAndCured(t, c, odd, a, s)
}

func TestDivergedStoreKeepsItsFiles(t *testing.T) {
	t.Parallel()
	c, a, _, _ := withMajority(t)
	cfg := config(stored.EnginePebble, t.TempDir())
	c.astray(cfg)
	cfg.CompareInterval = 20 * time.Millisecond
	odd := c.start("odd", cfg)
	c.waitRepaired(odd, a, 1)
	c.waitUntil("the status lists the old files", func() bool { return len(c.status(odd.client).Kept) == 1 })
	must(t, os.RemoveAll(c.status(odd.client).Kept[0]))
	c.waitUntil("the status lists no files", func() bool { return len(c.status(odd.client).Kept) == 0 })
}

// repairingPeer is a fenced store that claims the turn until done is set.
type repairingPeer struct {
	storepb.UnimplementedStoreServer
	done atomic.Bool
}

func (p *repairingPeer) GetStatus(context.Context, *storepb.GetStatusRequest) (*storepb.Status, error) {
	return &storepb.Status{Fenced: "test", Repairing: !p.done.Load()}, nil
}

func TestRepairWaitsForAQuorumAndForItsTurn(t *testing.T) {
	t.Parallel()
	c, a, b, _ := withMajority(t)
	cfg, peer := config(stored.EngineBadger, t.TempDir()), &repairingPeer{}
	c.corruptStore(t, c.start("odd", cfg), cfg, a, b)
	dir := filepath.Join(cfg.DataDir, cfg.Engine)
	before := segmentFiles(t, dir)
	storepb.RegisterStoreServer(c.fabric.Server("rival"), peer)
	self, learner := member(storetest.MemberID, "odd"), member(4, "rival")
	self.ConsensusAddress, learner.Learner = "consensus", true

	c.log.SetMembers(self.Id, self, member(2, "a"), member(4, "rival"))
	odd := c.start("odd", cfg)
	c.waitFenced(odd.client, a.client)
	c.waitBlocked(odd.client, "quartet store salvage")
	c.log.SetMembers(self.Id, self, member(2, "a"), member(3, "b"), learner)
	c.waitBlocked(odd.client, "rival")
	sameSegments(t, dir, before)
	peer.done.Store(true)
	c.waitRepaired(odd, a, 1)
}

func TestRepairDespiteItsOwnFiles(t *testing.T) {
	if testing.Short() {
		t.Skip("repairs many stores")
	}
	t.Parallel()
	for name, file := range map[string]struct{ suffix, content string }{
		"truncated note":          {".fenced", `{"Reas`},
		"changed note":            {".fenced", `{"Reason":"test","Raised":99999,"Sum":1}`},
		"note of a former member": {".fenced", `{"Reason":"test","Raised":99999,"Member":77}`},
		"unwritable note":         {".fenced.new/obstacle", ""},
		"corrupt list of repairs": {".repairs", "garbage"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, a, b, _ := withMajority(t)
			cfg := config(stored.EnginePebble, t.TempDir())
			c.corruptStore(t, c.start("odd", cfg), cfg, a, b)
			path := filepath.Join(cfg.DataDir, cfg.Engine+file.suffix)
			must(t, os.MkdirAll(filepath.Dir(path), 0o700))
			must(t, os.WriteFile(path, []byte(file.content), 0o600))
			c.waitRepaired(c.start("odd", cfg), a, 1)
		})
	}
}

func TestDirectoryOfARunningStoreIsRemoved(t *testing.T) {
	t.Parallel()
	for _, kind := range diskEngines {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			c, a, _, s := withMajority(t)
			cfg := config(kind, t.TempDir())
			odd := c.start("odd", cfg)
			c.revision(odd.client)
			c.log.Truncate(uint64(c.log.Last().Index))
			c.waitUntil("the directory is removed", func() bool { return os.RemoveAll(cfg.DataDir) == nil })
			s.Put("after", "1")
			c.waitRepaired(odd, a, 1)
			if len(segmentFiles(t, filepath.Join(cfg.DataDir, kind))) == 0 {
				t.Error("the store has no segments")
			}
		})
	}
}

func TestOnlyStoreRepairsItself(t *testing.T) {
	t.Parallel()
	for _, damaged := range []string{"obsolete value", "recent value", "manifest"} {
		t.Run(damaged, func(t *testing.T) {
			t.Parallel()
			c, cfg := newCluster(t), config(stored.EnginePebble, t.TempDir())
			c.log.SetMembers(storetest.MemberID, member(storetest.MemberID, "only"))
			witness, r := c.start("witness", config(stored.EngineMemory, "")), c.start("only", cfg)
			s := storetest.OpenSession(t, c.ctx, c.log, witness.client, &logpb.SessionOpen{Nonce: []byte("n")})
			s.Put("ballast", rowstoretest.Noise(1<<20))
			c.waitSynced(r.client)
			truncate := uint64(c.log.Last().Index)
			s.Put("k", damaged+rowstoretest.Noise(5000))
			if damaged == "obsolete value" {
				s.Put("k", "1")
				s.Put("k", "2")
				revision := c.revision(r.client)
				s.Do(storetest.Command(logpb.Command_COMPACT, &etcdserverpb.CompactionRequest{Revision: revision}))
				_, err := r.client.WaitCompacted(c.ctx, &storepb.WaitCompactedRequest{CompactRevision: revision})
				must(t, err)
				s.Put("k", "3")
				s.Put("k", "4")
				truncate = uint64(c.log.Last().Index)
			}
			c.waitSynced(r.client)
			r.stop()
			dir := filepath.Join(cfg.DataDir, cfg.Engine)
			if damaged == "manifest" {
				damage(t, filepath.Join(dir, "segments", "MANIFEST"))
			} else {
				c.log.Truncate(truncate)
				for name, content := range segmentFiles(t, dir) {
					must(t, os.WriteFile(filepath.Join(dir, "segments", name), []byte(strings.Replace(content, "value", "VALUE", 1)), 0o600))
				}
			}
			c.waitRepaired(c.start("only", cfg), witness, 1)
		})
	}
}

func TestOnlyStoreLosesItsFiles(t *testing.T) {
	t.Parallel()
	c, cfg, witness := stoppedStore(t, stored.EnginePebble)
	c.log.SetMembers(storetest.MemberID, member(storetest.MemberID, "only"))
	r := c.start("only", cfg)
	c.revision(r.client)
	r.stop()
	putBack := saveFiles(t, cfg.DataDir, cfg.Engine)
	c.corruptStore(t, c.start("only", cfg), cfg, witness)
	r = c.start("only", cfg)
	c.waitBlocked(r.client, "salvage")
	r.stop()
	putBack()
	r = c.start("only", cfg)
	c.waitRepaired(r, witness, 1)

	must(t, os.Rename(cfg.DataDir, filepath.Join(t.TempDir(), "gone")))
	c.waitBlocked(r.client, "put the store's files back")
	if repairs := c.status(r.client).Repairs; len(repairs) != 1 {
		t.Errorf("a store without data reports the repairs %v", repairs)
	}
}
