package stored_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
)

// heldSnapshot is a client that reads nothing until release is closed.
type heldSnapshot struct {
	grpc.ServerStream
	ctx     context.Context
	release <-chan struct{}
	sends   *atomic.Int64
}

func (h heldSnapshot) Context() context.Context { return h.ctx }

func (h heldSnapshot) Send(*storepb.SnapshotChunk) error {
	h.sends.Add(1)
	<-h.release
	return nil
}

func TestConcurrentSnapshots(t *testing.T) {
	const accepted = 32
	c := newCluster(t)
	var store storepb.StoreServer
	c.spoil = func(s storepb.StoreServer) storepb.StoreServer { store = s; return s }
	c.write(c.start("store", config(stored.EngineMemory, "")).client)
	release, results := make(chan struct{}), make(chan error, accepted+1)
	var sends atomic.Int64
	for range accepted + 1 {
		go func() {
			results <- store.Snapshot(&storepb.SnapshotRequest{}, heldSnapshot{ctx: c.ctx, release: release, sends: &sends})
		}()
	}
	if err := <-results; !errors.Is(err, errs.ErrTooManyRequests) {
		t.Errorf("the call beyond the limit: %v", err)
	}
	c.waitUntil("no paused client holds up another", func() bool { return sends.Load() == accepted })
	close(release)
	for range accepted {
		if err := <-results; err != nil {
			t.Errorf("a call within the limit: %v", err)
		}
	}
}

func TestPausedSnapshotDelaysAPurgeUnlessTheDiskIsFull(t *testing.T) {
	for free, want := range map[int64]error{1 << 40: nil, 32 << 20: errs.ErrExportGone} {
		c := newCluster(t)
		var now clock.Manual
		var store *stored.Stored
		cfg := config(stored.EnginePebble, t.TempDir())
		cfg.DiskReserveBytes = 0
		deps := stored.Deps{Clock: &now}.WithFreeSpace(func() int64 { return free })
		r := startWith(t, c.log, cfg, deps, func(t testing.TB, s *stored.Stored) (grpc.ClientConnInterface, func()) {
			store = s
			return inprocServer(t, s)
		})
		s := c.write(r.client)
		var sends atomic.Int64
		release, result := make(chan struct{}), make(chan error, 1)
		go func() {
			result <- store.Snapshot(&storepb.SnapshotRequest{}, heldSnapshot{ctx: c.ctx, release: release, sends: &sends})
		}()
		c.waitUntil("the snapshot has begun", func() bool { return sends.Load() > 0 })
		before := c.status(r.client).DataBytes
		purged := func() bool { return c.status(r.client).DataBytes < before/3 }
		s.Do(storetest.Delete("a", "z"))
		s.Do(storetest.Command(logpb.Command_COMPACT, &etcdserverpb.CompactionRequest{Revision: c.revision(r.client)}))
		c.waitUntil("the client has paused for long enough", func() bool {
			now.Advance(time.Second)
			return purged() || want == nil && now.Now() > 3*time.Minute
		})
		close(release)
		if err := <-result; !errors.Is(err, want) {
			t.Errorf("with %d free bytes: got %v, want %v", free, err, want)
		}
		c.waitUntil("the purge has ended", func() bool { now.Advance(time.Second); return purged() })
	}
}
