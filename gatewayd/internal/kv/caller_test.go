package kv_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/store"
)

// outdatedCopy implements kv.Callers for a gateway whose copy lacks a change of the password.
type outdatedCopy struct {
	epoch   uint64
	revoked atomic.Bool
}

func (c *outdatedCopy) IdentifyCaller(ctx context.Context, _ bool) (context.Context, *auth.State, error) {
	ctx, err := c.ConfirmCaller(ctx)
	return ctx, auth.New(), err
}

func (c *outdatedCopy) PresumeCaller(ctx context.Context) (context.Context, error) {
	return auth.WithCaller(ctx, auth.Caller{User: "alice", Revision: 9, Epoch: c.epoch}), nil
}

func (c *outdatedCopy) ConfirmCaller(ctx context.Context) (context.Context, error) {
	if c.revoked.Load() {
		return ctx, rpctypes.ErrGRPCInvalidAuthToken
	}
	return auth.WithCaller(ctx, auth.Caller{User: "alice", Revision: auth.AnyRevision}), nil
}

func TestRequestUnderAnOutdatedCopyIsServedOnceOrRefused(t *testing.T) {
	callers := &outdatedCopy{epoch: 3}
	g := startWithCallers(t, time.Minute, callers)
	var served atomic.Int64
	serve := func(revision uint64, namesKey bool) error {
		if namesKey && revision != auth.AnyRevision {
			return rpctypes.ErrGRPCAuthOldRevision
		}
		served.Add(1)
		return nil
	}
	const emptyNestedTxnBytes = 4
	g.propose = func(ctx context.Context, kind logpb.Command_Kind, body []byte) (*storepb.Outcome, error) {
		namesKey := kind != logpb.Command_TXN_V3 || len(body) > emptyNestedTxnBytes
		return &storepb.Outcome{}, serve(auth.CallerOf(ctx, auth.Anonymous).Revision, namesKey)
	}
	g.read = func(r *storepb.ReadRequest, _ store.Floor) (store.Result, error) {
		return store.Result{ReadResult: &storepb.ReadResult{}}, serve(r.AuthRevision, true)
	}
	client := g.clientWithoutRetries(t)
	for name, op := range map[string]clientv3.Op{
		"put":                 clientv3.OpPut("a", ""),
		"delete":              clientv3.OpDelete("a"),
		"get":                 clientv3.OpGet("a"),
		"transaction of gets": clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpGet("a")}, nil),
		"transaction of puts": clientv3.OpTxn(nil, nil, []clientv3.Op{clientv3.OpPut("a", "")}),
		"empty nested one":    clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpTxn(nil, nil, nil)}, nil),
	} {
		served.Store(0)
		callers.revoked.Store(false)
		_, valid := client.Do(t.Context(), op)
		callers.revoked.Store(true)
		_, revoked := client.Do(t.Context(), op)
		if valid != nil || !errors.Is(revoked, rpctypes.ErrInvalidAuthToken) || served.Load() != 1 {
			t.Errorf("%s was served %d times; with a valid token: %v; with a revoked token: %v", name, served.Load(), valid, revoked)
		}
	}
}

// A restore lowers the auth revision, so the store would accept the caller.
func TestReadInAnotherEpochConfirmsItsCaller(t *testing.T) {
	callers := &outdatedCopy{epoch: 2}
	callers.revoked.Store(true)
	g := startWithCallers(t, time.Minute, callers)
	g.read = func(*storepb.ReadRequest, store.Floor) (store.Result, error) {
		return store.Result{ReadResult: &storepb.ReadResult{}}, nil
	}
	_, err := g.clientWithoutRetries(t).Get(t.Context(), "a")
	if !errors.Is(err, rpctypes.ErrInvalidAuthToken) {
		t.Error(err)
	}
}

func (g *gateway) clientWithoutRetries(t *testing.T) *clientv3.Client {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{g.addr}, MaxUnaryRetries: 1, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}
