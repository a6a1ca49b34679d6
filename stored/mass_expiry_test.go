package stored_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
)

const (
	stormLeases       = 1000
	stormSyncBytes    = 8 << 20
	stormSyncInterval = 5 * time.Second
)

// storm is a store with leases that have a key each. Its tests have a clock of their own.
type storm struct {
	*cluster
	running
	files   *vfs.MemFS
	index   *memory.Disk
	engine  *counted
	session *storetest.Session
	expire  logpb.LeaseExpire
}

func newStorm(t *testing.T) *storm {
	s := &storm{cluster: newCluster(t), files: vfs.NewCrashableMem(), index: memory.NewDisk()}
	s.open()
	s.expire.Claim = s.session.Do(storetest.Command(logpb.Command_LESSOR_CLAIM, &logpb.LessorClaim{Member: 1})).Index
	for id := int64(1); id <= stormLeases; id++ {
		granted := s.session.Do(storetest.Command(logpb.Command_LEASE_GRANT, &etcdserverpb.LeaseGrantRequest{ID: id, TTL: leaseTTL}))
		s.session.Do(storetest.Command(logpb.Command_PUT, &etcdserverpb.PutRequest{Key: fmt.Appendf(nil, "leased/%d", id), Lease: id}))
		s.expire.Leases = append(s.expire.Leases, &logpb.LeaseFence{Id: id, GrantIndex: granted.Index})
	}
	time.Sleep(stormSyncInterval + time.Second/2) // the first checkpoint has been reported by then
	return s
}

// open starts the store on what the disk has.
func (s *storm) open() {
	e, err := s.index.Open()
	if err != nil {
		s.t.Fatal(err)
	}
	s.engine = &counted{Engine: e}
	cfg := config(stored.EngineMemory, "")
	cfg.SyncBytes, cfg.SyncInterval, cfg.ScrubInterval = stormSyncBytes, stormSyncInterval, 0
	deps := stored.Deps{}.WithMemory(s.files).WithIndex(func(engine.Engine) engine.Engine { return s.engine })
	s.running = startWith(s.t, s.log, cfg, deps, inprocServer)
	s.session = storetest.OpenSession(s.t, s.ctx, s.log, s.client, &logpb.SessionOpen{Nonce: fmt.Append(nil, s.log.Last())})
}

// end ends all leases, and returns where the log stood before.
func (s *storm) end() (before logid.ID) {
	before = s.log.Last()
	if o := s.session.Do(storetest.Command(logpb.Command_LEASE_EXPIRE, &s.expire)); o.Error != "" {
		s.t.Fatal(o.Error)
	}
	return before
}

func (s *storm) wantSynced(when string, after time.Duration, want logid.ID) {
	s.t.Helper()
	time.Sleep(after)
	synctest.Wait()
	if _, synced := s.log.Progress(); synced != want {
		s.t.Fatalf("%s the store has synced %s, want %s", when, synced, want)
	}
}

func (s *storm) wantKeys(want int) {
	s.t.Helper()
	if all := ask(s.ctx, s.t, s.client, s.log, &etcdserverpb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("z")}); len(all.Kvs) != want {
		s.t.Errorf("%d keys are there, want %d", len(all.Kvs), want)
	}
}

func TestCheckpointTriggers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStorm(t)
		s.wantSynced("within the interval", time.Second, s.end())
		s.wantKeys(0)
		s.wantSynced("after the interval", stormSyncInterval-time.Second, s.log.Last())
		revision := s.session.Put("large", string(make([]byte, stormSyncBytes)))
		s.wantSynced("after SyncBytes", time.Second, s.log.Last())
		s.session.Do(storetest.Command(logpb.Command_COMPACT, &etcdserverpb.CompactionRequest{Revision: revision}))
		s.wantSynced("after a compaction", time.Second, s.log.Last())
	})
}

func TestMassExpiryIsReplayedAfterACrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStorm(t)
		before := s.end()
		s.session.Put("later", "v")
		s.wantSynced("before the crash", time.Second, before)
		crashed := s.files.CrashClone(vfs.CrashCloneCfg{})
		s.stop()
		s.files, s.index = crashed, memory.NewDisk() // the start replays the segments into the index
		s.open()
		s.wantSynced("after it", 6*time.Second, s.log.Last())
		s.stop()
		s.open() // with nothing to replay
		s.wantKeys(1)
	})
}

func TestStormAfterAStartReadsNoEngine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStorm(t)
		s.stop()
		s.open()
		time.Sleep(time.Second)
		before := s.engine.reads.Load()
		s.end()
		if reads := s.engine.reads.Load() - before; reads > 0 {
			t.Errorf("the engine was read %d times", reads)
		}
		s.wantKeys(0)
	})
}

func TestRecalledLeaseEndsWithAllItsKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStorm(t)
		const detached = 5000
		for id, keys := range []int{0, 1, 3, 4, 7, 8, 20, detached} {
			for i := range keys {
				s.session.Do(storetest.Command(logpb.Command_PUT, &etcdserverpb.PutRequest{Key: fmt.Appendf(nil, "a/%d/%d", id, i), Lease: int64(id)}))
			}
		}
		s.session.Do(storetest.Delete("a/7", "a/8"))
		s.stop()
		s.open()
		time.Sleep(time.Second)
		// For the keyspace each version of each key is read, and for each lease four rows. The rows of
		// the detached keys under their lease are not read.
		if reads := s.engine.reads.Load(); reads > 2*detached+6*stormLeases {
			t.Errorf("a start reads the engine %d times", reads)
		}
		s.end()
		s.wantKeys(0)
	})
}
