package daemons

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/storepb"
)

func TestReadTimesOutOnlyIfNoStoreResponds(t *testing.T) {
	const requestTimeout = 5 * time.Second
	const stall = 22 * time.Second // simulated
	list := &etcdserverpb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("z")}
	for name, read := range map[string]func(context.Context, etcdserverpb.KVClient) error{
		"get": func(ctx context.Context, kv etcdserverpb.KVClient) error {
			return errorOf(kv.Range(ctx, &etcdserverpb.RangeRequest{Key: list.Key}))
		},
		"list": func(ctx context.Context, kv etcdserverpb.KVClient) error { return errorOf(kv.Range(ctx, list)) },
		"transaction": func(ctx context.Context, kv etcdserverpb.KVClient) error {
			op := &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestRange{RequestRange: list}}
			return errorOf(kv.Txn(ctx, &etcdserverpb.TxnRequest{Success: []*etcdserverpb.RequestOp{op}}))
		},
	} {
		for _, want := range []error{nil, rpctypes.ErrGRPCTimeout} {
			synctest.Test(t, func(t *testing.T) {
				c := &testCluster{bubble: true}
				c.stallStores(t)() // opens the stores' streams so that they can be stalled later
				c.start(t, 1)
				g := c.gateway(t, func(c *gatewayd.Config) { c.RequestTimeout = requestTimeout })
				kv := etcdserverpb.NewKVClient(g.conn(t))
				ctx, cancel := context.WithTimeout(t.Context(), 2*stall)
				defer cancel()
				endStall := c.stallStores(t)
				if want != nil {
					endStall = func() { c.calls.block(storepb.Store_ServiceDesc.ServiceName, errBlocked) }
				}
				_, _ = kv.Put(ctx, &etcdserverpb.PutRequest{Key: list.Key}) // it times out, and the read waits for its entry
				time.AfterFunc(stall, endStall)
				began := time.Now()
				err := read(ctx, kv)
				if !errors.Is(err, want) || time.Since(began) < stall {
					t.Errorf("%s: got %v after %v, want %v after at least %v", name, err, time.Since(began), want, stall)
				}
			})
		}
	}
}
