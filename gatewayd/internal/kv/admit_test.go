package kv_test

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/store"
)

func alwaysLarge(*storepb.ReadRequest, store.Floor) (store.Result, error) {
	return store.Result{ReadResult: &storepb.ReadResult{Large: true}}, nil
}

func TestBacklogOfScansIsPassedAndEndsAtStop(t *testing.T) {
	const calls, admitted = 40, 4
	g := start(t, time.Minute)
	running, results := make(chan struct{}, calls), make(chan error, calls)
	g.read = alwaysLarge
	g.scan = func(r *storepb.ScanRequest, each func(*storepb.ScanChunk) error) error {
		if len(r.Range) > len("heavy") {
			running <- struct{}{}
			<-t.Context().Done()
		}
		return each(&storepb.ScanChunk{Last: true})
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	heavy := g.raw(t)
	for range calls {
		go func() { _, err := heavy.Range(ctx, &pb.RangeRequest{Key: []byte("heavy")}); results <- err }()
	}
	for range admitted {
		<-running
	}
	if _, err := g.raw(t).Range(ctx, &pb.RangeRequest{Key: []byte("a")}); err != nil {
		t.Errorf("a scan on another connection: %v", err)
	}
	g.edge.Stop()
	for range calls - admitted {
		if err := <-results; !errors.Is(err, rpctypes.ErrGRPCStopped) {
			t.Fatalf("a waiting scan: %v", err)
		}
	}
}

func TestUnreadStreamsDoNotBlockScans(t *testing.T) {
	g := startWithMemory(t, time.Minute, fixedUsers{auth.New()}, 1<<30)
	g.scan = func(_ *storepb.ScanRequest, each func(*storepb.ScanChunk) error) (err error) {
		for err == nil {
			err = each(&storepb.ScanChunk{Kvs: make([]byte, 8<<10)})
		}
		return err
	}
	conn, err := grpc.NewClient(g.addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(64<<10))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	for n := range 100 { // the clients of a proxy, and more than the limit of scans
		stream, err := pb.NewKVClient(conn).RangeStream(ctx, &pb.RangeRequest{Key: []byte("a")})
		if err != nil {
			t.Fatal(err)
		}
		if header, _ := stream.Header(); header == nil {
			t.Fatalf("stream %d has not started", n)
		}
	}
}

func TestWritesWaitForAdmission(t *testing.T) {
	t.Run("quick commits", func(t *testing.T) { testWritesWaitForAdmission(t, 0, 6<<20) })
	t.Run("slow commits", func(t *testing.T) { testWritesWaitForAdmission(t, 10<<20, 8<<20) })
}

func testWritesWaitForAdmission(t *testing.T, windowBytes int64, sharedBytes int) {
	const excess = 200
	put := &pb.PutRequest{Key: []byte("heavy"), Value: make([]byte, 4000)}
	size := len(encode(t, put))
	admitted := (sharedBytes + size - 1) / size
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	proposed, commit, results := make(chan struct{}, admitted+excess), make(chan struct{}), make(chan error, admitted+excess)
	g := start(t, time.Minute)
	g.propose = func(ctx context.Context, _ logpb.Command_Kind, body []byte) (*storepb.Outcome, error) {
		if len(body) == size {
			proposed <- struct{}{}
			select {
			case <-commit:
			case <-ctx.Done():
			}
		}
		return &storepb.Outcome{}, nil
	}
	heavy := g.raw(t)
	g.windowBytes.Store(windowBytes)
	if _, err := heavy.Put(ctx, &pb.PutRequest{Key: []byte("b"), Value: put.Value}); err != nil {
		t.Fatalf("the write after which the limit follows the window: %v", err)
	}
	for range admitted + excess {
		go func() { _, err := heavy.Put(ctx, put); results <- err }()
	}
	for range admitted {
		<-proposed
	}
	if _, err := heavy.Put(ctx, &pb.PutRequest{Key: []byte("small")}); err != nil {
		t.Errorf("a small write on the same connection: %v", err)
	}
	if _, err := g.raw(t).Put(ctx, &pb.PutRequest{Key: []byte("a"), Value: put.Value}); err != nil {
		t.Errorf("a large write on another connection: %v", err)
	}
	if n := len(proposed); n > 0 {
		t.Errorf("%d writes are in flight, want at most %d", admitted+n, admitted)
	}
	close(commit)
	for range admitted + excess {
		if err := <-results; err != nil {
			t.Fatalf("a waiting write: %v", err)
		}
	}
}

func TestAConnectionRunsFewStreamsAtATime(t *testing.T) {
	const openMax, streams = 8, 40
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var open atomic.Int64
	g := start(t, time.Minute)
	g.scan = func(_ *storepb.ScanRequest, each func(*storepb.ScanChunk) error) (err error) {
		defer open.Add(-1)
		if n := open.Add(1); n > openMax {
			t.Errorf("%d scans are open", n)
		}
		for i := 1; i <= 8 && err == nil; i++ {
			err = each(&storepb.ScanChunk{Kvs: encode(t, &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{Value: make([]byte, 64<<10)}}}), Last: i == 8})
		}
		return err
	}
	client := g.raw(t)
	var readers sync.WaitGroup
	for range streams {
		readers.Go(func() {
			stream, err := client.RangeStream(ctx, &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b")})
			for err == nil {
				_, err = stream.Recv()
			}
			if !errors.Is(err, io.EOF) {
				t.Error(err)
			}
		})
	}
	readers.Wait()
}
