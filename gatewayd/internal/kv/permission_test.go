package kv_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/store"
)

// oneCaller authenticates every call as one caller, or fails with err. alice may read the prefix b, and write all keys.
type oneCaller struct {
	caller auth.Caller
	err    error
}

func (c oneCaller) IdentifyCaller(ctx context.Context, _ bool) (context.Context, *auth.State, error) {
	users := auth.New()
	users.Enabled = true
	users.Users["alice"] = &auth.User{User: &authpb.User{Roles: []string{"shop"}}}
	users.Roles["shop"] = &authpb.Role{KeyPermission: []*authpb.Permission{
		{PermType: authpb.Permission_READ, Key: []byte("b"), RangeEnd: []byte("c")},
		{PermType: authpb.Permission_WRITE, Key: []byte{0}, RangeEnd: []byte{0}},
	}}
	ctx, err := c.ConfirmCaller(ctx)
	return ctx, users, err
}

func (c oneCaller) PresumeCaller(ctx context.Context) (context.Context, error) {
	return c.ConfirmCaller(ctx)
}

func (c oneCaller) ConfirmCaller(ctx context.Context) (context.Context, error) {
	if c.caller == auth.Anonymous { // a gateway names no caller until it learns that auth is enabled
		return ctx, c.err
	}
	return auth.WithCaller(ctx, c.caller), c.err
}

// serveAs returns a function that sends a method's name and request. The stores permit all requests of the caller.
func serveAs(t *testing.T, c oneCaller) func(call string) error {
	g := startWithCallers(t, time.Minute, c)
	check := func(got auth.Caller) {
		if got != c.caller || c.err != nil {
			t.Errorf("a request of %v reaches a store as %v", c, got)
		}
	}
	g.propose = func(ctx context.Context, _ logpb.Command_Kind, _ []byte) (*storepb.Outcome, error) {
		check(auth.CallerOf(ctx, auth.Anonymous))
		return &storepb.Outcome{}, nil
	}
	g.read = func(r *storepb.ReadRequest, _ store.Floor) (store.Result, error) {
		check(auth.Caller{User: r.User, Revision: r.AuthRevision})
		return store.Result{ReadResult: &storepb.ReadResult{Large: r.Kind == storepb.ReadRequest_RANGE}}, nil
	}
	g.scan = func(r *storepb.ScanRequest, each func(*storepb.ScanChunk) error) error {
		check(auth.Caller{User: r.User, Revision: r.AuthRevision})
		return each(&storepb.ScanChunk{Last: true})
	}
	conn := g.clientWithoutRetries(t).ActiveConnection()
	return func(call string) error {
		method, text, _ := strings.Cut(call, " ")
		request := map[string]proto.Message{
			"Range": &pb.RangeRequest{}, "RangeStream": &pb.RangeRequest{}, "Txn": &pb.TxnRequest{},
			"Put": &pb.PutRequest{}, "DeleteRange": &pb.DeleteRangeRequest{},
		}[method]
		err := prototext.Unmarshal([]byte(text), request)
		if err != nil {
			return err
		}
		return conn.Invoke(t.Context(), "/etcdserverpb.KV/"+method, request, &emptypb.Empty{}) // the stream has one chunk
	}
}

func TestStoresLearnTheCallerOfEveryRequest(t *testing.T) {
	alice := auth.Caller{User: "alice", Revision: 5}
	for _, c := range []oneCaller{{caller: alice}, {caller: auth.Anonymous}, {alice, rpctypes.ErrGRPCInvalidAuthToken}} {
		send := serveAs(t, c)
		for _, call := range []string{
			`Put key: "b"`, `Put key: "b" prev_kv: true`, `DeleteRange key: "b"`, `Range key: "b"`, `Range key: "b" range_end: "c"`,
			`RangeStream key: "b" range_end: "c"`, `Txn success {request_range {key: "b"}}`, `Txn success {request_put {key: "b"}}`,
			`Txn success {request_txn {success {request_put {key: "b" lease: 1}}}}`,
		} {
			err := send(call)
			if !errors.Is(err, c.err) {
				t.Errorf("%s by %v: %v", call, c, err)
			}
		}
	}
}

// The store of a serializable read may not have applied a revocation yet.
func TestGatewayChecksTheWholeOfASerializableRead(t *testing.T) {
	alice := oneCaller{caller: auth.Caller{User: "alice", Revision: 5}}
	for _, c := range []struct {
		by   oneCaller
		keys string
		want error
	}{
		{alice, `key: "b" range_end: "c"`, nil},
		{alice, `key: "b" range_end: "d"`, rpctypes.ErrGRPCPermissionDenied},
		{alice, `key: "c"`, rpctypes.ErrGRPCPermissionDenied},
		{oneCaller{caller: auth.Anonymous}, `key: "b"`, rpctypes.ErrGRPCUserEmpty},
		{oneCaller{alice.caller, rpctypes.ErrGRPCInvalidAuthToken}, `key: "b"`, rpctypes.ErrGRPCInvalidAuthToken},
	} {
		send := serveAs(t, c.by)
		for _, form := range []string{
			`Range %s serializable: true`, `Range %s serializable: true count_only: true`, `RangeStream %s serializable: true`,
			`Txn compare {%s}`, `Txn success {request_range {%s serializable: true}}`, `Txn failure {request_range {%s serializable: true}}`,
		} {
			call := fmt.Sprintf(form, c.keys)
			err := send(call)
			if !errors.Is(err, c.want) {
				t.Errorf("%s by %v: got %v, want %v", call, c.by, err, c.want)
			}
		}
	}
}

// A read index also makes the store apply every acknowledged revocation.
func TestOnlySerializableReadsSkipTheReadIndex(t *testing.T) {
	g := start(t, time.Minute)
	g.indexer = rpctypes.ErrGRPCTimeout
	g.read = func(*storepb.ReadRequest, store.Floor) (store.Result, error) {
		return store.Result{ReadResult: &storepb.ReadResult{}}, nil
	}
	g.scan = func(_ *storepb.ScanRequest, each func(*storepb.ScanChunk) error) error {
		return each(&storepb.ScanChunk{Last: true})
	}
	client := g.raw(t)
	get := func(serializable bool) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("a"), Serializable: serializable}}}
	}
	for serializable, want := range map[bool]error{true: nil, false: rpctypes.ErrGRPCTimeout} {
		_, txnErr := client.Txn(t.Context(), &pb.TxnRequest{Failure: []*pb.RequestOp{get(true), get(serializable), get(true)}})
		stream, err := client.RangeStream(t.Context(), get(serializable).GetRequestRange())
		if err == nil {
			_, err = stream.Recv()
		}
		if !errors.Is(txnErr, want) || !errors.Is(err, want) {
			t.Errorf("serializable=%t: got %v and %v, want %v", serializable, txnErr, err, want)
		}
	}
}

// Only an outdated copy proves that the first attempt has had no effect.
func TestWriteOfAPresumedCallerIsProposedOnce(t *testing.T) {
	for _, result := range []error{nil, rpctypes.ErrGRPCTimeout} {
		g := startWithCallers(t, time.Minute, &outdatedCopy{epoch: 3})
		var proposed atomic.Int64
		g.propose = func(context.Context, logpb.Command_Kind, []byte) (*storepb.Outcome, error) {
			proposed.Add(1)
			return &storepb.Outcome{}, result
		}
		_, err := g.raw(t).Put(t.Context(), &pb.PutRequest{Key: []byte("a")})
		if !errors.Is(err, result) || proposed.Load() != 1 {
			t.Errorf("%d proposals; got %v, want %v", proposed.Load(), err, result)
		}
	}
}
