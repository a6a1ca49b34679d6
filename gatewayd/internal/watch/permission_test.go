package watch_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/watch"
	"github.com/quartet-kv/quartet/services/lib/auth"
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

// withRules lets a test replace the users and roles. All clients are anonymous.
func withRules(rules *atomic.Pointer[auth.State]) option {
	rules.Store(&auth.State{})
	return func(_ *watch.Config, d *watch.Deps) {
		d.Rules = rules.Load
		d.Recheck = func(_ context.Context, key, end []byte) error { return rules.Load().Read(auth.Anonymous, key, end) }
		d.Withdrawals = func() uint64 { return 0 }
	}
}

// The rules arrive after the batches that follow their change. The larger loads exceed what the hub holds back.
func TestEventsWaitForTheRulesOfTheirBatch(t *testing.T) {
	for _, c := range []struct {
		batches, bytes int
		revoked        bool
	}{{3, 1, true}, {3, 1, false}, {5000, 1, true}, {5000, 1, false}, {20, 1 << 20, false}} {
		var rules atomic.Pointer[auth.State]
		changed := make(chan struct{})
		w := newWorld(t, realClock(), withRules(&rules), func(_ *watch.Config, d *watch.Deps) { d.RulesChanged = changed })
		w.put(put("a", "before"))
		client := w.client()
		client.watch(key("a"))
		for range c.batches {
			w.store.write(put("a", strings.Repeat("x", c.bytes)))
			b := w.store.batch()
			b.AuthRevision = 1
			must(w.hub.Accept(w.ctx, b))
		}
		rules.Store(&auth.State{Version: 1, Enabled: c.revoked})
		changed <- struct{}{}
		if !c.revoked {
			if got := len(client.events(c.batches)); got != c.batches {
				t.Errorf("%+v: got %d events", c, got)
			}
			continue
		}
		if got := client.recv(); !got.Canceled || got.CancelReason != rpctypes.ErrGRPCUserEmpty.Error() {
			t.Fatalf("%+v: got %v", c, got)
		}
		w.put(put("a", "after"))
		client.silent()
	}
}

func TestPermissionThatIsLostDuringACreateYieldsNoEvent(t *testing.T) {
	var rules atomic.Pointer[auth.State]
	var w *world
	w = newWorld(t, realClock(), withRules(&rules), func(_ *watch.Config, d *watch.Deps) {
		d.Authorize = func(context.Context, []byte, []byte) error {
			rules.Store(&auth.State{Enabled: true})
			w.put(put("a", "2"))
			return nil
		}
	})
	w.put(put("a", "1"))
	c := w.client()
	c.watch(key("a"))
	if got := c.recv(); !got.Canceled || len(got.Events) > 0 {
		t.Fatalf("got %v", got)
	}
}
