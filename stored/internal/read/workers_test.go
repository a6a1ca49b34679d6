package read

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored/internal/apply/applytest"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

// gate stalls the evaluation of each transaction with two ranges, at the point where the store counts it.
type gate struct {
	prometheus.Counter
	open    chan struct{}
	stalled atomic.Int64
}

func (g *gate) Inc() {
	g.stalled.Add(1)
	<-g.open
}

// remoteStream is a Read stream of a gateway in another process.
type remoteStream struct {
	grpc.ServerStream
	t       *testing.T
	server  *Server
	gate    *gate
	cancel  context.CancelFunc
	lastID  uint64
	batches chan *storepb.ReadBatch
	results chan *storepb.ReadResult
}

func (r *remoteStream) Context() context.Context { return r.t.Context() }

func (r *remoteStream) Recv() (*storepb.ReadBatch, error) {
	select {
	case batch := <-r.batches:
		return batch, nil
	case <-r.t.Context().Done():
		return nil, r.t.Context().Err()
	}
}

func (r *remoteStream) Send(m *storepb.ReadResults) error {
	for _, result := range m.Results {
		r.results <- result
	}
	return nil
}

// openStream serves a store with the key "short", and with 32 keys below "long" that have values of the given length.
func openStream(t *testing.T, valueBytes int) *remoteStream {
	s := applytest.Load(t, rowstoretest.Memory(t).Open(t))
	s.Keyspace.Filled(0)
	s.OpenSession()
	s.Apply(storetest.Put("short", "v"))
	for i := range 32 {
		s.Apply(storetest.Put(fmt.Sprint("long", i), strings.Repeat("v", valueBytes)))
	}
	counter := prometheus.NewCounter(prometheus.CounterOpts{})
	r := &remoteStream{
		t: t, gate: &gate{open: make(chan struct{})},
		batches: make(chan *storepb.ReadBatch, 1024), results: make(chan *storepb.ReadResult, 1024),
	}
	metrics := Metrics{Reads: counter, Ranges: counter, Txns: r.gate, Waiting: prometheus.NewGauge(prometheus.GaugeOpts{})}
	r.server = NewServer(s.State, 1<<30, slog.New(slog.DiscardHandler), metrics)
	ctx, cancel := context.WithCancel(t.Context())
	r.cancel = cancel
	go func() { _ = r.server.Read(ctx, r) }()
	return r
}

// send sends one batch, and waits until the store can do no more. It returns the new results.
func (r *remoteStream) send(reads ...proto.Message) []*storepb.ReadResult {
	batch := &storepb.ReadBatch{}
	for _, m := range reads {
		body, err := proto.Marshal(m)
		must(r.t, err)
		kind := storepb.ReadRequest_RANGE
		if _, ok := m.(*etcdserverpb.TxnRequest); ok {
			kind = storepb.ReadRequest_TXN
		}
		r.lastID++
		batch.Reads = append(batch.Reads, &storepb.ReadRequest{Id: r.lastID, Kind: kind, Body: body})
	}
	r.batches <- batch
	return r.receive()
}

func (r *remoteStream) receive() (results []*storepb.ReadResult) {
	synctest.Wait()
	for len(r.results) > 0 {
		results = append(results, <-r.results)
	}
	return results
}

func txnOf(r *etcdserverpb.RangeRequest, ranges int) *etcdserverpb.TxnRequest {
	txn := &etcdserverpb.TxnRequest{}
	for range ranges {
		txn.Success = append(txn.Success, &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestRange{RequestRange: r}})
	}
	return txn
}

var (
	getShort    = &etcdserverpb.RangeRequest{Key: []byte("short")}
	getLong     = &etcdserverpb.RangeRequest{Key: []byte("long0")}
	listLong    = &etcdserverpb.RangeRequest{Key: []byte("long"), RangeEnd: []byte("lonh")}
	sortByValue = &etcdserverpb.RangeRequest{
		Key: listLong.Key, RangeEnd: listLong.RangeEnd, SortTarget: etcdserverpb.RangeRequest_VALUE, KeysOnly: true, Limit: 1,
	}
	stalling = txnOf(getShort, 2)
)

func TestSlowReadDelaysNoOtherRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openStream(t, 2000)
		defer close(r.gate.open)
		for range 3 {
			results := r.send(getLong, listLong, stalling, getShort, getLong, listLong, stalling)
			if len(results) != 5 {
				t.Fatalf("%d of 5 reads have a result beside the stalled reads", len(results))
			}
		}
	})
}

func TestStreamEvaluatesNoListInline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openStream(t, 1).server
		for req, want := range map[*etcdserverpb.RangeRequest]bool{getShort: true, listLong: false} {
			body, err := proto.Marshal(req)
			must(t, err)
			got := s.evaluateInline(t.Context(), &storepb.ReadRequest{Kind: storepb.ReadRequest_RANGE, Body: body}, &storepb.ReadResult{})
			if got != want {
				t.Errorf("%v: inline is %v", req, got)
			}
		}
	})
}

func TestWorkersAndWaitingBatchesAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openStream(t, 1)
		accepted := r.server.workersMax + waitingMax
		for range accepted {
			r.send(stalling)
		}
		if got := r.gate.stalled.Load(); got != int64(r.server.workersMax) {
			t.Errorf("%d reads run at once, want %d", got, r.server.workersMax)
		}
		if len(r.send(getShort)) != 1 {
			t.Error("a get from memory waits for a worker")
		}
		r.send(stalling)
		if len(r.send(getShort)) != 0 {
			t.Error("the stream accepts batches beyond its limit")
		}
		close(r.gate.open)
		if got := len(r.receive()); got != accepted+2 {
			t.Errorf("got %d results, want %d", got, accepted+2)
		}
	})
}

func TestClosingStoreRefusesItsQueuedReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openStream(t, 1)
		for range r.server.workersMax + 1 {
			r.send(stalling)
		}
		r.cancel()
		close(r.gate.open)
		refused := 0
		for _, result := range r.receive() {
			if result.Error == errs.Text(errs.ErrNotReady) {
				refused++
			}
		}
		if refused != 1 {
			t.Errorf("%d reads were refused, want the one that had no worker", refused)
		}
	})
}

func TestLongReadsShareTheCores(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openStream(t, 64<<10)
		cores := cap(r.server.long)
		for range cores + 1 {
			r.send(txnOf(sortByValue, 2))
		}
		if got := r.gate.stalled.Load(); got != int64(cores) {
			t.Errorf("%d long reads run at once, want %d", got, cores)
		}
		if len(r.send(getLong)) != 1 {
			t.Error("a short read waits for the long reads")
		}
		close(r.gate.open)
		results := r.receive()
		if len(results) != cores+1 || results[0].Large || len(results[0].Body) == 0 {
			t.Errorf("got %v, want %d complete results", results, cores+1)
		}
	})
}

func TestSortOfManyBytesIsNotASmallRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openStream(t, 64<<10)
		close(r.gate.open)
		if results := r.send(txnOf(sortByValue, 128)); len(results) != 1 || !results[0].Large {
			t.Error("the store sorted 256 MiB in a small read")
		}
	})
}

func TestCanceledReadsEndWhileTheyWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openStream(t, 64<<10)
		r.server.long = make(chan struct{}) // every long read waits for a slot
		reads := r.server.workersMax + 2
		for range reads {
			r.send(txnOf(sortByValue, 2))
		}
		r.batches <- &storepb.ReadBatch{Canceled: []uint64{r.lastID, r.lastID - 1, 1, r.lastID + 1}}
		results := r.receive()
		if len(results) != 3 || results[0].Error == "" {
			t.Errorf("got %v, want errors for one running and two queued reads", results)
		}
		results = r.send(listLong)
		if len(results) != 1 || results[0].Error != "" {
			t.Errorf("a later read with a canceled ID returned %v", results)
		}
		r.cancel()
	})
}

// leavingCaller is a context that reports a cancellation once it has been checked some times.
type leavingCaller struct {
	context.Context
	checks, chunks int
}

func (c *leavingCaller) Err() error {
	c.checks--
	if c.checks < 0 {
		return context.Canceled
	}
	return nil
}

type leavingStream struct {
	grpc.ServerStream
	caller *leavingCaller
}

func (s leavingStream) Context() context.Context { return s.caller }

func (s leavingStream) Send(*storepb.ScanChunk) error {
	s.caller.chunks++
	return nil
}

func TestScanEndsWithItsCaller(t *testing.T) {
	encode := func(m proto.Message) []byte {
		body, err := proto.Marshal(m)
		must(t, err)
		return body
	}
	whole := func(txn *etcdserverpb.TxnRequest) *storepb.ScanRequest {
		return &storepb.ScanRequest{Read: &storepb.ReadRequest{Kind: storepb.ReadRequest_TXN, Body: encode(txn)}}
	}
	compare := &etcdserverpb.Compare{Key: listLong.Key, RangeEnd: listLong.RangeEnd, Result: etcdserverpb.Compare_GREATER}
	for name, c := range map[string]struct {
		scan   *storepb.ScanRequest
		checks int
	}{
		"get":         {&storepb.ScanRequest{Range: encode(getLong)}, 0},
		"list":        {&storepb.ScanRequest{Range: encode(listLong)}, 0},
		"walk":        {&storepb.ScanRequest{Range: encode(sortByValue)}, 10},
		"sort":        {&storepb.ScanRequest{Range: encode(sortByValue)}, 45}, // the walk checks once for each key
		"transaction": {whole(txnOf(sortByValue, 128)), 500},
		"comparison":  {whole(&etcdserverpb.TxnRequest{Compare: []*etcdserverpb.Compare{compare}}), 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := openStream(t, 1)
			close(r.gate.open)
			r.server.metrics.Scans = r.server.metrics.Reads
			caller := &leavingCaller{Context: t.Context(), checks: c.checks}
			err := r.server.Scan(c.scan, leavingStream{caller: caller})
			if !errors.Is(err, context.Canceled) || caller.chunks > 0 {
				t.Errorf("%s: the scan sent %d chunks and returned %v", name, caller.chunks, err)
			}
		})
	}
}
