package watch_test

import (
	"context"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/watch"
)

func TestEveryFormOfAWatchIsCheckedAgain(t *testing.T) {
	var revoked atomic.Bool
	w := newWorld(t, func(_ *watch.Config, d *watch.Deps) {
		d.Authorize = func(_ context.Context, key, end []byte) error {
			if revoked.Load() && string(key) == "\x00" && string(end) == "b" {
				return rpctypes.ErrGRPCInvalidAuthToken
			}
			return nil
		}
	})
	w.put(put("a", "1"))
	c := w.client()
	c.watch(&pb.WatchCreateRequest{RangeEnd: []byte("b")})
	revoked.Store(true)
	for _, r := range []*pb.WatchCreateRequest{
		{}, {Key: []byte{0}}, {StartRevision: 1}, {StartRevision: 9}, {WatchId: 5, PrevKv: true, Fragment: true, ProgressNotify: true},
	} {
		r.RangeEnd = []byte("b")
		c.create(r)
		got := c.recv()
		if !got.Canceled || got.CancelReason != rpctypes.ErrGRPCInvalidAuthToken.Error() {
			t.Fatalf("%v: got %v", r, got)
		}
	}
}
