package kv_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/storepb"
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
	g := start(t, time.Minute)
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
	for n := range 20 {
		stream, err := pb.NewKVClient(conn).RangeStream(ctx, &pb.RangeRequest{Key: []byte("a")})
		if err != nil {
			t.Fatal(err)
		}
		if header, _ := stream.Header(); header == nil {
			t.Fatalf("stream %d has not started", n)
		}
	}
}
