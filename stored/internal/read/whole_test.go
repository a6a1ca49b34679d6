package read

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
)

func TestReadsThatHoldTooMuchAreRefused(t *testing.T) {
	s, _ := withLargeValues(t)
	counter := prometheus.NewCounter(prometheus.CounterOpts{})
	server := NewServer(s.State, 1<<30, nil, Metrics{Ranges: counter, Scans: counter, Txns: counter})
	encode := func(m proto.Message) []byte {
		body, err := proto.Marshal(m)
		must(t, err)
		return body
	}
	list := func(target etcdserverpb.RangeRequest_SortTarget) *etcdserverpb.RangeRequest {
		return &etcdserverpb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), SortTarget: target}
	}
	whole := func(kind storepb.ReadRequest_Kind, m proto.Message) *storepb.ScanRequest {
		return &storepb.ScanRequest{Read: &storepb.ReadRequest{Kind: kind, Body: encode(m)}}
	}
	const tiny, small = 1 << 6, 1 << 20 // the process exceeds both limits, so a read gets only its unmeasured share
	for name, c := range map[string]struct {
		scan  *storepb.ScanRequest
		limit int64
		want  error
	}{
		"list":           {&storepb.ScanRequest{Range: encode(list(etcdserverpb.RangeRequest_KEY))}, tiny, nil},
		"sort":           {&storepb.ScanRequest{Range: encode(list(etcdserverpb.RangeRequest_MOD))}, small, nil},
		"sort by value":  {&storepb.ScanRequest{Range: encode(list(etcdserverpb.RangeRequest_VALUE))}, small, errs.ErrAnswerTooLarge},
		"sorted stream":  {&storepb.ScanRequest{Range: encode(list(etcdserverpb.RangeRequest_VALUE)), ChunkBytes: 1}, small, errs.ErrAnswerTooLarge},
		"transaction":    {whole(storepb.ReadRequest_TXN, txnOf(list(etcdserverpb.RangeRequest_KEY), 1)), small, errs.ErrAnswerTooLarge},
		"repeated gets":  {whole(storepb.ReadRequest_TXN, txnOf(&etcdserverpb.RangeRequest{Key: []byte("k1")}, 9)), small, errs.ErrAnswerTooLarge},
		"a lease's keys": {whole(storepb.ReadRequest_LEASE, &etcdserverpb.LeaseTimeToLiveRequest{ID: 1, Keys: true}), tiny, errs.ErrAnswerTooLarge},
	} {
		for limit, want := range map[int64]error{0: nil, c.limit: c.want} {
			s.MemoryLimit = limit
			stream := &keepingStream{ctx: t.Context()}
			err := server.Scan(c.scan, stream)
			if !errors.Is(err, want) || (err == nil) != (len(stream.chunks) > 0) {
				t.Errorf("%s with the limit %d: got %d chunks and %v, want %v", name, limit, len(stream.chunks), err, want)
			}
		}
	}
}

// frozenStream is the stream of a receiver that does not read.
type frozenStream struct {
	keepingStream
	first chan *storepb.ScanChunk
}

func (s *frozenStream) Send(chunk *storepb.ScanChunk) error {
	s.first <- chunk
	<-s.ctx.Done()
	return s.ctx.Err()
}

func TestOnlyReadsThatAGatewayCollectsHoldASlot(t *testing.T) {
	s, _ := withLargeValues(t)
	counter := prometheus.NewCounter(prometheus.CounterOpts{})
	server := NewServer(s.State, 1<<30, nil, Metrics{Ranges: counter, Scans: counter})
	sorted := &etcdserverpb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), SortTarget: etcdserverpb.RangeRequest_MOD, Limit: 3}
	encoded, err := proto.Marshal(sorted)
	must(t, err)
	txn, err := proto.Marshal(txnOf(sorted, 1))
	must(t, err)
	for scan, want := range map[*storepb.ScanRequest]bool{
		{Range: encoded}:                      true,
		{Range: encoded, ChunkBytes: 1 << 20}: false,
		{Read: &storepb.ReadRequest{Kind: storepb.ReadRequest_TXN, Body: txn}}: true,
	} {
		ctx, cancel := context.WithCancel(t.Context())
		stream := &frozenStream{keepingStream{ctx: ctx}, make(chan *storepb.ScanChunk)}
		var running sync.WaitGroup
		running.Go(func() { _ = server.Scan(scan, stream) }) // it ends with ctx
		keys := (<-stream.first).Keys
		free := server.whole.TryAcquire(wholeMax)
		if free {
			server.whole.Release(wholeMax)
		}
		if free == want || keys != 3 {
			t.Errorf("%v: the chunk has %d keys, and all slots are free: %t", scan, keys, free)
		}
		cancel()
		running.Wait()
	}
}

func TestReadBeyondItsShareRunsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 1 << 30
		server := NewServer(&mvcc.State{MemoryLimit: limit}, limit, nil, Metrics{})
		// start begins a read that holds the given bytes until it is released.
		start := func(bytes int64) (running chan struct{}, release context.CancelFunc) {
			ctx, release := context.WithCancel(t.Context())
			running = make(chan struct{}, 1)
			go func() {
				_ = server.holding(ctx, func(take func(now, later int64) bool) error { // running shows the result
					if !take(bytes, 0) {
						return errLarge
					}
					running <- struct{}{}
					<-ctx.Done()
					return nil
				})
			}()
			synctest.Wait()
			return running, release
		}
		first, releaseFirst := start(limit / sharedShare)
		second, releaseSecond := start(limit / sharedShare)
		releaseSecond()
		large, releaseLarge := start(limit/sharedShare + 1)
		if len(first) == 0 || len(second) == 0 || len(large) > 0 {
			t.Fatal("two ordinary reads must run together, and a large one must wait for them")
		}
		releaseFirst()
		third, releaseThird := start(1)
		defer releaseThird()
		if len(large) == 0 || len(third) > 0 {
			t.Error("the large read does not run alone")
		}
		releaseLarge()
		<-third
	})
}
