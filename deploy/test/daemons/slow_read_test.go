package daemons

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

func TestReadTimesOutOnlyIfNoStoreResponds(t *testing.T) {
	skipIfShort(t)
	const requestTimeout = 5 * time.Second
	const stall = 22 * time.Second // simulated
	for name, read := range readsOfKeys(false) {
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
				_, _ = kv.Put(ctx, &etcdserverpb.PutRequest{Key: []byte("a")}) // it times out, and the read waits for its entry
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

// readsOfKeys returns each kind of read of the keys from "a" to "z".
func readsOfKeys(serializable bool) map[string]func(context.Context, etcdserverpb.KVClient) error {
	list := &etcdserverpb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("z"), Serializable: serializable}
	return map[string]func(context.Context, etcdserverpb.KVClient) error{
		"get": func(ctx context.Context, kv etcdserverpb.KVClient) error {
			return errorOf(kv.Range(ctx, &etcdserverpb.RangeRequest{Key: list.Key, Serializable: serializable}))
		},
		"list": func(ctx context.Context, kv etcdserverpb.KVClient) error { return errorOf(kv.Range(ctx, list)) },
		"transaction": func(ctx context.Context, kv etcdserverpb.KVClient) error {
			op := &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestRange{RequestRange: list}}
			return errorOf(kv.Txn(ctx, &etcdserverpb.TxnRequest{Success: []*etcdserverpb.RequestOp{op}}))
		},
		"stream": func(ctx context.Context, kv etcdserverpb.KVClient) error {
			stream, err := kv.RangeStream(ctx, list)
			if err != nil {
				return err
			}
			return errorOf(stream.Recv())
		},
	}
}

func withoutCache(c *gatewayd.Config) { c.CacheBytes = 0 }

func TestReadTimesOutIfNoStoreCanReachItsFloor(t *testing.T) {
	const lagging = 2
	for cause, pattern := range map[string]string{
		"the member lacks the entry":          address(lagging) + "/" + peerpb.Peer_ServiceDesc.ServiceName,
		"the store has left its member's log": address(lagging) + consensuspb.Consensus_Deliver_FullMethodName,
	} {
		for _, serializable := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, serializable %t", cause, serializable), func(t *testing.T) {
				inBubble(t, 3, func(t *testing.T, c *testCluster) {
					g := c.gateway(t, withoutCache)
					kv := etcdserverpb.NewKVClient(g.conn(t))
					time.Sleep(time.Second) // all stores catch up
					c.calls.block(pattern, errBlocked)
					check(t, errorOf(kv.Put(t.Context(), &etcdserverpb.PutRequest{Key: []byte("a")})))
					g.calls.block(storeAddress(0), errBlocked)
					c.members[1].closeStorePort()
					for name, read := range readsOfKeys(serializable) {
						err := read(within(t, 30*time.Second), kv)
						if !errors.Is(err, rpctypes.ErrGRPCTimeout) {
							t.Errorf("%s: got %v, want a timeout from the gateway", name, err)
						}
					}
				})
			})
		}
	}
}

// delayReads delays each scan, and each read that needs a revision, on its way to a store. It is for simulated time.
func (i *interceptor) delayReads(delay time.Duration) {
	i.observe(func(message any) {
		batch, _ := message.(*storepb.ReadBatch)
		_, scans := message.(*storepb.ScanRequest)
		if scans || batch.GetMinRevision() > 0 {
			time.Sleep(delay)
		}
	})
}

func TestSlowReadAtACutOffMemberIsServed(t *testing.T) {
	const slow = 30 * time.Second // simulated
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		g := c.gateway(t, withoutCache)
		kv := etcdserverpb.NewKVClient(g.conn(t))
		check(t, errorOf(kv.Put(t.Context(), &etcdserverpb.PutRequest{Key: []byte("a")})))
		c.members[1].stop()
		c.members[2].stop()
		g.calls.delayReads(slow)
		for name, read := range readsOfKeys(true) {
			began := time.Now()
			err := read(t.Context(), kv)
			if err != nil || time.Since(began) < slow {
				t.Errorf("%s: got %v after %v, want a response after at least %v", name, err, time.Since(began), slow)
			}
		}
	})
}

// A busy machine can delay a store's heartbeats at any moment of a slow read.
func TestSlowReadOutlastsALapseOfHeartbeats(t *testing.T) {
	skipIfShort(t)
	const requestTimeout = 4 * time.Second
	const slow = 3 * requestTimeout // simulated
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		g := c.gateway(t, func(c *gatewayd.Config) {
			withoutCache(c)
			c.RequestTimeout = requestTimeout
		})
		kv := etcdserverpb.NewKVClient(g.conn(t))
		check(t, errorOf(kv.Put(t.Context(), &etcdserverpb.PutRequest{Key: []byte("a")})))
		g.calls.delayReads(slow)
		for name, read := range readsOfKeys(true) {
			for lapse := 300 * time.Millisecond; lapse < slow-2*time.Second; lapse += 500 * time.Millisecond {
				time.AfterFunc(lapse, func() { g.calls.block(storepb.Store_Observe_FullMethodName, errBlocked) })
				time.AfterFunc(lapse+500*time.Millisecond, g.calls.unblock)
				err := read(t.Context(), kv)
				if err != nil {
					t.Fatalf("%s, with a lapse after %v: %v", name, lapse, err)
				}
			}
		}
	})
}
