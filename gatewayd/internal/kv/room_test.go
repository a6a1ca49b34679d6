package kv_test

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/store"
)

var (
	getOp     = &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("a")}}}
	putOp     = &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("a"), Value: make([]byte, 3000)}}}
	listRange = &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b")}
)

// kindsOfCalls has one call for each way in which a request can wait.
var kindsOfCalls = map[string]func(context.Context, pb.KVClient) error{
	"list": func(ctx context.Context, c pb.KVClient) error {
		_, err := c.Range(ctx, listRange)
		return err
	},
	"read-only txn": func(ctx context.Context, c pb.KVClient) error {
		_, err := c.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{getOp, getOp, getOp, getOp, getOp, getOp}})
		return err
	},
	"stream": func(ctx context.Context, c pb.KVClient) error {
		stream, err := c.RangeStream(ctx, listRange)
		for err == nil {
			_, err = stream.Recv()
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		return err
	},
	"put": func(ctx context.Context, c pb.KVClient) error {
		_, err := c.Put(ctx, putOp.GetRequestPut())
		return err
	},
	"delete with prev_kv": func(ctx context.Context, c pb.KVClient) error {
		_, err := c.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("a"), PrevKv: true})
		return err
	},
	"txn with a range": func(ctx context.Context, c pb.KVClient) error {
		_, err := c.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{putOp}, Failure: []*pb.RequestOp{getOp}})
		return err
	},
}

// startAnswering starts a gateway whose backend calls before, and then returns 20 KB. A get of the key "large" returns 3 MiB.
func startAnswering(t *testing.T, before func()) *gateway {
	bodyOf := func(bytes int) []byte {
		return encode(t, &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{Value: make([]byte, bytes)}}})
	}
	small, large := bodyOf(20_000), bodyOf(3<<20)
	unknown := append([]byte{15<<3 | 2}, small[1:]...) // a field that no response has
	g := start(t, time.Minute)
	g.propose = func(context.Context, logpb.Command_Kind, []byte) (*storepb.Outcome, error) {
		before()
		return &storepb.Outcome{Body: unknown}, nil
	}
	g.read = func(r *storepb.ReadRequest, _ store.Floor) (store.Result, error) {
		before()
		if get := new(pb.RangeRequest); proto.Unmarshal(r.Body, get) == nil && string(get.Key) == "large" {
			return store.Result{ReadResult: &storepb.ReadResult{Body: large}}, nil
		}
		return store.Result{ReadResult: &storepb.ReadResult{Body: unknown}}, nil
	}
	g.scan = func(_ *storepb.ScanRequest, each func(*storepb.ScanChunk) error) error {
		before()
		return each(&storepb.ScanChunk{Kvs: bodyOf(20_000), Last: true})
	}
	return g
}

func TestUnreadResponsesFailNoOtherCall(t *testing.T) {
	g := startAnswering(t, func() {})
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	var clients []pb.KVClient
	for range 2 { // together they use up the limit
		conn, err := grpc.NewClient(g.addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(64<<10))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		stream, err := conn.NewStream(ctx, &grpc.StreamDesc{}, pb.KV_Range_FullMethodName)
		if err != nil {
			t.Fatal(err)
		}
		if err := stream.SendMsg(&pb.RangeRequest{Key: []byte("large")}); err != nil {
			t.Fatal(err)
		}
		if header, _ := stream.Header(); header == nil {
			t.Fatal("the large response was not queued")
		}
		clients = append(clients, pb.NewKVClient(conn))
	}
	other := g.raw(t)
	for name, call := range kindsOfCalls {
		if err := errors.Join(call(ctx, clients[0]), call(ctx, other)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := other.Range(ctx, &pb.RangeRequest{Key: []byte("large")}); err != nil {
		t.Errorf("a large get on another connection: %v", err)
	}
}

func TestBacklogOfOneConnectionIsServed(t *testing.T) {
	if testing.Short() {
		t.Skip("is a load test")
	}
	const calls = 3000
	for name, call := range kindsOfCalls {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			// The backend starts late, so that a backlog forms. The result does not depend on the time.
			blocked, unblock := context.WithTimeout(ctx, 300*time.Millisecond)
			defer unblock()
			client := startAnswering(t, func() { <-blocked.Done() }).raw(t)
			results := make(chan error, calls)
			for range calls {
				go func() { results <- call(ctx, client) }()
			}
			for range calls {
				if err := <-results; err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

func TestWritesWithUnreadResponsesWaitBeforeTheyAreProposed(t *testing.T) {
	const writes = 40
	var proposed atomic.Int64
	g := start(t, time.Minute)
	body := encode(t, &pb.PutResponse{PrevKv: &mvccpb.KeyValue{Value: make([]byte, 1<<20)}})
	g.propose = func(context.Context, logpb.Command_Kind, []byte) (*storepb.Outcome, error) {
		proposed.Add(1)
		return &storepb.Outcome{Body: body}, nil
	}
	conn, err := grpc.NewClient(g.addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(64<<10))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	queued := make(chan grpc.ClientStream, writes)
	for range writes {
		stream, err := conn.NewStream(ctx, &grpc.StreamDesc{}, pb.KV_Put_FullMethodName)
		if err != nil {
			t.Fatal(err)
		}
		if err := stream.SendMsg(&pb.PutRequest{Key: []byte("a"), PrevKv: true}); err != nil {
			t.Fatal(err)
		}
		go func() { _, _ = stream.Header(); queued <- stream }() // RecvMsg reports a failure
	}
	for read := range int64(writes) {
		stream := <-queued
		if unread := proposed.Load() - read; unread > 4 {
			t.Fatalf("%d responses of 1 MiB are unread", unread)
		}
		if err := stream.RecvMsg(new(pb.PutResponse)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestWriteWaitsForASlowClientBeyondTheRequestTimeout(t *testing.T) {
	const requestTimeout = 50 * time.Millisecond
	g := start(t, requestTimeout)
	body := encode(t, &pb.PutResponse{PrevKv: &mvccpb.KeyValue{Value: make([]byte, 3<<20)}})
	g.propose = func(context.Context, logpb.Command_Kind, []byte) (*storepb.Outcome, error) {
		return &storepb.Outcome{Body: body}, nil
	}
	conn, err := grpc.NewClient(g.addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(64<<10))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	put := &pb.PutRequest{Key: []byte("a"), PrevKv: true}
	first, err := conn.NewStream(t.Context(), &grpc.StreamDesc{}, pb.KV_Put_FullMethodName)
	if err != nil {
		t.Fatal(err)
	}
	if err := first.SendMsg(put); err != nil {
		t.Fatal(err)
	}
	if header, _ := first.Header(); header == nil {
		t.Fatal("the first response was not queued")
	}
	time.AfterFunc(6*requestTimeout, func() { _ = first.RecvMsg(new(pb.PutResponse)) }) // a failure frees the room too
	if _, err := pb.NewKVClient(conn).Put(t.Context(), put); err != nil {
		t.Error(err)
	}
}
