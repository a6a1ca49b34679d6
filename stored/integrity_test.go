package stored_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

const integrityKeys = 6000

// observedEngine counts its open iterators. While lossy is set, they omit a third of the keys
// without an error.
type observedEngine struct {
	engine.Engine
	lossy atomic.Bool
	open  atomic.Int64
}

func (e *observedEngine) Iterate(opts engine.IterOptions) engine.Iterator {
	e.open.Add(1)
	return &observedIterator{Iterator: e.Engine.Iterate(opts), engine: e}
}

type observedIterator struct {
	engine.Iterator
	engine *observedEngine
}

func (i *observedIterator) Next() bool {
	from, to := string(row.Key([]byte("key2000"))), string(row.Key([]byte("key4000")))
	for i.Iterator.Next() {
		if key := string(i.Row().Key); !i.engine.lossy.Load() || key < from || key >= to {
			return true
		}
	}
	return false
}

func (i *observedIterator) Close() {
	i.engine.open.Add(-1)
	i.Iterator.Close()
}

// observedStore is a store with more keys than its keyspace holds, so ranges come from the engine.
type observedStore struct {
	*cluster
	running
	disk    *memory.Disk
	engine  *observedEngine
	store   *stored.Stored
	session *storetest.Session
}

func newObservedStore(t *testing.T) *observedStore {
	o := &observedStore{cluster: newCluster(t), disk: memory.NewDisk()}
	o.open(false)
	o.session = storetest.OpenSession(t, o.ctx, o.log, o.client, &logpb.SessionOpen{Nonce: []byte("n")})
	for i := range integrityKeys {
		o.session.Propose(storetest.Put(fmt.Sprintf("key%04d", i), strings.Repeat("v", 500)))
		o.session.Outcome()
	}
	return o
}

func (o *observedStore) open(lossy bool) {
	e, err := o.disk.Open()
	if err != nil {
		o.t.Fatal(err)
	}
	o.engine = &observedEngine{Engine: e}
	o.engine.lossy.Store(lossy)
	cfg := config(stored.EngineMemory, "")
	cfg.KeyspaceBytes = 1 << 20
	deps := stored.Deps{Dialer: o.fabric}.WithEngine(o.engine)
	o.running = startWith(o.t, o.log, cfg, deps, func(t testing.TB, s *stored.Stored) (grpc.ClientConnInterface, func()) {
		o.store = s
		return inprocServer(t, s)
	})
}

func (o *observedStore) waitUntil(what string, holds func() bool) {
	o.t.Helper()
	for !holds() {
		select {
		case <-time.After(time.Millisecond):
		case <-o.ctx.Done():
			o.t.Fatalf("timed out waiting until %s", what)
		}
	}
}

func (o *observedStore) isFenced() bool {
	status, err := o.client.GetStatus(o.ctx, &storepb.GetStatusRequest{})
	return err == nil && status.Fenced != ""
}

func scanRequest(t *testing.T, limit int64) *storepb.ScanRequest {
	t.Helper()
	body, err := proto.Marshal(&etcdserverpb.RangeRequest{Key: []byte("key1000"), RangeEnd: []byte("key5900"), Limit: limit})
	if err != nil {
		t.Fatal(err)
	}
	return &storepb.ScanRequest{Range: body}
}

// receiveAll returns nil if a stream ends without an error.
func receiveAll[T any](stream grpc.ServerStreamingClient[T], err error) error {
	for err == nil {
		_, err = stream.Recv()
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

func TestMissingRowsFenceTheStore(t *testing.T) {
	for name, read := range map[string]func(*observedStore) error{
		"range":    func(o *observedStore) error { return receiveAll(o.client.Scan(o.ctx, scanRequest(t, 0))) },
		"page":     func(o *observedStore) error { return receiveAll(o.client.Scan(o.ctx, scanRequest(t, 1500))) },
		"snapshot": func(o *observedStore) error { return receiveAll(o.client.Snapshot(o.ctx, &storepb.SnapshotRequest{})) },
		"export": func(o *observedStore) error {
			return receiveAll(o.client.Export(o.ctx, &storepb.ExportRequest{MinIndex: uint64(o.log.Last().Index)}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			o := newObservedStore(t)
			if err := read(o); err != nil {
				t.Fatalf("with all rows: %v", err)
			}
			o.engine.lossy.Store(true)
			if read(o) == nil {
				t.Fatal("the read succeeded without a third of the keys")
			}
			o.waitUntil("the store is fenced", o.isFenced)
		})
	}
	t.Run("delete", func(t *testing.T) {
		o := newObservedStore(t)
		o.engine.lossy.Store(true)
		o.session.Propose(storetest.Delete("key1000", "key5000"))
		o.waitUntil("the store is fenced", o.isFenced)
	})
	t.Run("start", func(t *testing.T) {
		o := newObservedStore(t)
		o.stop()
		o.open(true)
		o.waitUntil("the store is fenced", o.isFenced)
	})
}

// stalledStream blocks in its first Send until its context ends.
type stalledStream[T any] struct {
	grpc.ServerStream
	ctx     context.Context
	stalled *atomic.Bool
}

func (s stalledStream[T]) Context() context.Context { return s.ctx }

func (s stalledStream[T]) Send(*T) error {
	s.stalled.Store(true)
	<-s.ctx.Done()
	return s.ctx.Err()
}

func TestStalledReceiverHoldsNoIterator(t *testing.T) {
	o := newObservedStore(t)
	for id := range int64(5000) { // more than one message of the lease feed holds
		o.session.Do(storetest.Command(logpb.Command_LEASE_GRANT, &etcdserverpb.LeaseGrantRequest{ID: id + 1, TTL: 60}))
	}
	for name, call := range map[string]func(context.Context, *atomic.Bool) error{
		"range": func(ctx context.Context, stalled *atomic.Bool) error {
			return o.store.Scan(scanRequest(t, 0), stalledStream[storepb.ScanChunk]{ctx: ctx, stalled: stalled})
		},
		"export": func(ctx context.Context, stalled *atomic.Bool) error {
			return o.store.Export(&storepb.ExportRequest{}, stalledStream[storepb.ExportChunk]{ctx: ctx, stalled: stalled})
		},
		"leases": func(ctx context.Context, stalled *atomic.Bool) error {
			return o.store.Leases(&storepb.LeasesRequest{}, stalledStream[storepb.LeaseChanges]{ctx: ctx, stalled: stalled})
		},
		"history": func(ctx context.Context, stalled *atomic.Bool) error {
			all := &storepb.HistoryRequest{Key: []byte("key"), RangeEnd: []byte("kez")}
			return o.store.History(all, stalledStream[storepb.HistoryChunk]{ctx: ctx, stalled: stalled})
		},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		var stalled atomic.Bool
		ended := make(chan error, 1)
		go func() { ended <- call(ctx, &stalled) }()
		o.waitUntil(name+" waits without an iterator", func() bool { return stalled.Load() && o.engine.open.Load() == 0 })
		cancel()
		if err := <-ended; err == nil {
			t.Errorf("%s ended without an error", name)
		}
	}
}
