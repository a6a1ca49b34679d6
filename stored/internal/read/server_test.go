package read

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/inproc"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/lib/receive"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

// stallingEngine blocks reads while stalled holds an open channel.
type stallingEngine struct {
	engine.Engine
	stalled *atomic.Pointer[chan struct{}]
}

func (e stallingEngine) wait() {
	if c := e.stalled.Load(); c != nil {
		<-*c
	}
}

func (e stallingEngine) Scan(lower, upper []byte, at engine.Stamp, each func(engine.Row) bool) error {
	e.wait()
	return e.Engine.Scan(lower, upper, at, each)
}

type readService struct {
	storepb.UnimplementedStoreServer
	server *Server
}

func (r readService) Read(g storepb.Store_ReadServer) error { return r.server.Read(g.Context(), g) }

func TestSendWithinOneProcessReadsMemoryAndNeverWaitsForTheDisk(t *testing.T) {
	read := func(id uint64, kind storepb.ReadRequest_Kind, m proto.Message) *storepb.ReadRequest {
		body, err := proto.Marshal(m)
		must(t, err)
		return &storepb.ReadRequest{Id: id, Kind: kind, Body: body}
	}
	cached, uncached := &etcdserverpb.RangeRequest{Key: []byte("a")}, &etcdserverpb.RangeRequest{Key: []byte("z")}
	for name, slow := range map[string]*storepb.ReadRequest{
		"key":   read(2, storepb.ReadRequest_RANGE, uncached),
		"range": read(2, storepb.ReadRequest_RANGE, &etcdserverpb.RangeRequest{Key: []byte("y"), RangeEnd: []byte{0}}),
		"count": read(2, storepb.ReadRequest_RANGE, &etcdserverpb.RangeRequest{Key: []byte("y"), RangeEnd: []byte{0}, CountOnly: true}),
		"lease": read(2, storepb.ReadRequest_LEASE, &etcdserverpb.LeaseTimeToLiveRequest{}),
		"txn": read(2, storepb.ReadRequest_TXN, &etcdserverpb.TxnRequest{
			Success: []*etcdserverpb.RequestOp{{Request: &etcdserverpb.RequestOp_RequestRange{RequestRange: uncached}}},
		}),
	} {
		synctest.Test(t, func(t *testing.T) {
			var stalled atomic.Pointer[chan struct{}]
			disk := rowstoretest.Memory(t)
			rows := disk.Open(t)
			must(t, rows.Append(engine.Row{Key: row.Key(uncached.Key), Value: kv.Encode(&keyspace.Item{Key: uncached.Key, Version: 1})}))
			must(t, rows.Append(engine.Row{Key: row.LeaseKey(0), Value: new(row.Lease).Encode()}))
			must(t, rows.Checkpoint(engine.Position{}))
			disk.WrapIndex(func(e engine.Engine) engine.Engine { return stallingEngine{e, &stalled} })
			keys := keyspace.New(keyspace.Config{})
			w := keys.Begin()
			w.Put(keyspace.Item{Key: cached.Key, Create: 1, Mod: 1, Version: 1})
			w.Commit(1)
			counter := prometheus.NewCounter(prometheus.CounterOpts{})
			metrics := Metrics{Reads: counter, Ranges: counter, Waiting: prometheus.NewGauge(prometheus.GaugeOpts{})}
			state := mvcc.New(keys, disk.Open(t), mvcc.View{Meta: row.Meta{Revision: 1}})

			server := inproc.NewServer()
			defer server.Stop()
			storepb.RegisterStoreServer(server, readService{server: NewServer(state, 1<<30, slog.New(slog.DiscardHandler), metrics)})
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			stream, err := storepb.NewStoreClient(server.Conn()).Read(ctx)
			must(t, err)
			results := make(chan *storepb.ReadResult, 2)
			go func() {
				_ = receive.Each(stream, func(r *storepb.ReadResults) error {
					for _, result := range r.Results {
						results <- result
					}
					return nil
				})
			}()
			synctest.Wait()

			resume := make(chan struct{})
			stalled.Store(&resume)
			must(t, stream.Send(&storepb.ReadBatch{Reads: []*storepb.ReadRequest{read(1, storepb.ReadRequest_RANGE, cached), slow}}))
			duringSend := len(results)
			synctest.Wait()
			if duringSend != 1 || len(results) != 1 {
				t.Errorf("%s: %d results during Send and %d while the disk stalls, want 1 and 1", name, duringSend, len(results))
			}
			close(resume)
			for id := uint64(1); id <= 2; id++ {
				if r := <-results; r.Id != id || r.Error != "" || r.Revision != 1 {
					t.Errorf("%s: result %d is %v", name, id, r)
				}
			}
		})
	}
}
