package watch_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/gatewayd/internal/watch"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

// regrantTicks is the number of ticks for which a watcher waits for its permission.
const regrantTicks = 20

var errDenied = rpctypes.ErrGRPCPermissionDenied

// verdicts has the error for each key that the clients may not read.
type verdicts struct {
	mu      sync.Mutex
	byKey   map[string]error
	changes uint64
}

func (v *verdicts) set(err error, keys ...string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.changes++
	for _, key := range keys {
		v.byKey[key] = err
	}
}

func (v *verdicts) check(_ context.Context, key, _ []byte) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.byKey[string(key)]
}

func (v *verdicts) count() uint64 {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.changes
}

// newJudgingGateway returns a gateway at revision 2 whose clients may read what the verdicts allow.
func newJudgingGateway(t *testing.T, options ...option) (*gateway, *verdicts) {
	v := &verdicts{byKey: make(map[string]error)}
	rules := &auth.State{}
	g := newGateway(t, append(options, func(_ *watch.Config, d *watch.Deps) {
		d.Rules = func() *auth.State { return rules }
		d.Authorize = v.check
		d.Recheck = v.check
		d.Withdrawals = v.count
	})...)
	g.put(put("other", ""))
	return g, v
}

func (g *gateway) ticks(n int) {
	for range n {
		g.tick()
	}
}

func (c *client) requireEnd(want error) {
	c.w.t.Helper()
	got, err := c.stream.Recv()
	if !errors.Is(err, want) {
		c.w.t.Fatalf("got %v, %v; want the end of the stream with %v", got, err, want)
	}
}

func (c *client) requireCanceled(id int64, reason error) {
	c.w.t.Helper()
	if got := c.recv(); !got.Canceled || got.WatchId != id || got.CancelReason != reason.Error() {
		c.w.t.Fatalf("got %v; want watcher %d to end with %v", got, id, reason)
	}
}

func TestWatcherIsJudgedOnlyAtAnEvent(t *testing.T) {
	simulated(func(t *testing.T) {
		g, v := newJudgingGateway(t)
		c := g.clientv3()
		c.watch(key("k"))
		v.set(errDenied, "k")
		g.put(put("other", ""))
		g.ticks(10 * regrantTicks)
		v.set(nil, "k")
		c.requireEvents(t, g.put(put("k", "v")))
	})(t)
}

// The events exceed an outbox, and a compaction follows them.
func TestWatcherCatchesUpIfItsPermissionReturns(t *testing.T) {
	simulated(func(t *testing.T) {
		g, v := newJudgingGateway(t, outboxBytes(64<<10))
		c := g.client()
		c.watch(key("k"))
		v.set(errDenied, "k")
		for range 100 {
			g.put(put("k", mediumValue))
		}
		g.compact()
		g.publish()
		g.ticks(regrantTicks - 1)
		c.progress()
		c.silent()
		v.set(nil, "k")
		g.tick()
		c.requireEvents(t, 3)
		g.ticks(2 * regrantTicks)
		c.silent()
	})(t)
}

func TestDeniedWatcherEndsAndDelaysNoOther(t *testing.T) {
	simulated(func(t *testing.T) {
		g, v := newJudgingGateway(t)
		c := g.client()
		for _, k := range []string{"denied", "quiet", "k"} {
			c.watch(key(k))
		}
		v.set(errDenied, "denied", "quiet")
		c.requireEvents(t, g.put(put("denied", "secret"), put("k", "v")))
		g.ticks(regrantTicks)
		c.requireCanceled(0, errDenied)
		c.silent()
	})(t)
}

func TestBacklogIsJudgedToo(t *testing.T) {
	simulated(func(t *testing.T) {
		g, v := newJudgingGateway(t)
		c := g.client()
		c.watch(key("k"))
		v.set(errDenied, "k")
		g.store.write(put("k", "secret"))
		g.lose()
		g.ticks(regrantTicks)
		c.requireCanceled(0, errDenied)
	})(t)
}

func TestClientv3LearnsTheReasonFromItsStreamIfNoWatcherRemains(t *testing.T) {
	simulated(func(t *testing.T) {
		g, v := newJudgingGateway(t)
		c := g.clientv3()
		c.watch(key("k"))
		c.watch(key("quiet"))
		v.set(errDenied, "k", "quiet")
		g.put(put("k", "secret"))
		g.ticks(regrantTicks)
		c.requireEnd(errDenied)
	})(t)
}

func TestClientv3LearnsTheReasonFromARefusalIfAWatcherRemains(t *testing.T) {
	simulated(func(t *testing.T) {
		g, v := newJudgingGateway(t)
		c := g.clientv3()
		c.watch(keyFrom("denied", 3))
		c.watch(keyFrom("k", 3))
		v.set(errDenied, "denied")
		g.put(put("denied", "secret"))
		g.compact()
		g.publish()
		g.ticks(regrantTicks)
		_, err := c.stream.Recv()
		if status.Code(err) != codes.Unavailable {
			t.Fatalf("the stream ends with %v", err)
		}
		c = g.clientv3()
		c.create(keyFrom("denied", 3))
		c.requireCanceled(-1, errDenied)
		c.watch(keyFrom("k", 3))
		c.requireEvents(t, g.put(put("k", "v")))
	})(t)
}

func TestStreamStaysIfItsClientCouldNotOpenAnother(t *testing.T) {
	simulated(func(t *testing.T) {
		g, v := newJudgingGateway(t, func(_ *watch.Config, d *watch.Deps) { d.MayReopen = func(context.Context) bool { return false } })
		c := g.clientv3()
		c.watch(key("denied"))
		c.watch(key("k"))
		g.put(put("denied", "permitted")) // this verdict must not outlast the withdrawal
		c.events(1)
		v.set(errDenied, "denied")
		g.put(put("denied", "secret"))
		g.ticks(regrantTicks)
		c.requireCanceled(0, errDenied)
		c.requireEvents(t, g.put(put("k", "v")))
	})(t)
}

// A refusal of each watcher could deadlock clientv3. One watcher is resumed slowly, and has its permission.
func TestResumedWatchersAreNotRefused(t *testing.T) {
	for name, permitted := range map[string]error{"none may read": errDenied, "the last one may read": nil} {
		t.Run(name, simulated(func(t *testing.T) {
			g, v := newJudgingGateway(t)
			keys := []string{"a", "b", "c", "d", "e", "k"}
			c := g.clientv3()
			for _, k := range keys {
				c.watch(keyFrom(k, 3))
			}
			v.set(rpc.ErrLogInAgain, keys...)
			g.put(put("a", "secret"))
			g.tick()
			c.requireEnd(rpc.ErrLogInAgain)
			v.set(errDenied, keys...)
			v.set(permitted, "k")
			c = g.clientv3()
			for _, k := range keys {
				g.ticks(regrantTicks / 3)
				c.watch(keyFrom(k, 3))
			}
			if permitted == nil {
				c.requireEvents(t, g.put(put("k", "v")))
				return
			}
			g.ticks(regrantTicks)
			c.requireEnd(errDenied)
		}))
	}
}

// clientv3 would resume the watcher at the revision of its created response.
func TestNewLoginRepeatsNoEvent(t *testing.T) {
	simulated(func(t *testing.T) {
		g, v := newJudgingGateway(t)
		origin := g.put(put("k", "before the watch"))
		c := g.clientv3()
		c.watch(key("k"))
		c.watch(key("needs no progress"))
		synctest.Wait()
		v.set(rpc.ErrLogInAgain, "k")
		g.put(put("k", "v"))
		g.tick()
		if got := c.recv(); got.WatchId != 0 || got.Header.Revision != origin || len(got.Events) > 0 {
			t.Fatalf("got %v; want the progress up to revision %d", got, origin)
		}
		c.requireEnd(rpc.ErrLogInAgain)
	})(t)
}

func TestCreateWithOutdatedCredentialsEndsTheStreamEvenWithoutNotes(t *testing.T) {
	simulated(func(t *testing.T) {
		g, v := newJudgingGateway(t)
		g.notes.leaving = func() error { return errNoNote }
		c := g.clientv3()
		c.watch(key("k"))
		v.set(rpc.ErrLogInAgain, "new")
		c.create(key("new"))
		g.tick()
		c.requireEnd(rpc.ErrLogInAgain)
	})(t)
}

// The note of the first hand-over is still at the stores.
func TestWatcherThatIsDeniedAfterANewLoginIsRefusedOnTheNextStream(t *testing.T) {
	simulated(func(t *testing.T) {
		g, v := newJudgingGateway(t)
		resume := func() *client {
			c := g.clientv3()
			c.watch(keyFrom("denied", 3))
			c.watch(keyFrom("k", 3))
			return c
		}
		c := resume()
		v.set(rpc.ErrLogInAgain, "denied")
		g.put(put("denied", "secret"))
		g.tick()
		c.requireEnd(rpc.ErrLogInAgain)
		v.set(errDenied, "denied")
		c = resume()
		g.ticks(regrantTicks + 1)
		_, err := c.stream.Recv()
		if status.Code(err) != codes.Unavailable {
			t.Fatalf("the stream ends with %v", err)
		}
		c = g.clientv3()
		c.create(keyFrom("denied", 3))
		c.requireCanceled(-1, errDenied)
	})(t)
}

func TestOnlyWatcherOfANoteIsRefusedAtOnce(t *testing.T) {
	simulated(func(t *testing.T) {
		g, v := newJudgingGateway(t)
		c := g.clientv3()
		c.watch(keyFrom("k", 3))
		v.set(rpc.ErrLogInAgain, "k")
		g.put(put("k", "secret"))
		g.tick()
		c.requireEnd(rpc.ErrLogInAgain)
		v.set(errDenied, "k")
		c = g.clientv3()
		c.create(keyFrom("k", 3))
		c.requireEnd(errDenied)
	})(t)
}

// The quiet watcher has its permission, and only needs a new login.
func TestDeniedWatcherEndsNoneThatALoginCanSave(t *testing.T) {
	simulated(func(t *testing.T) {
		g, v := newJudgingGateway(t)
		c := g.clientv3()
		c.watch(key("denied"))
		c.watch(key("quiet"))
		v.set(errDenied, "denied")
		v.set(rpc.ErrLogInAgain, "quiet")
		g.put(put("denied", "secret"))
		g.ticks(regrantTicks)
		_, err := c.stream.Recv()
		if status.Code(err) != codes.Unavailable {
			t.Fatalf("the stream ends with %v", err)
		}
	})(t)
}

func TestWatcherDoesNotEndWhileNewerRulesAreLoading(t *testing.T) {
	simulated(func(t *testing.T) {
		g, v := newJudgingGateway(t)
		c := g.client()
		c.watch(key("k"))
		v.set(errDenied, "k")
		g.put(put("k", "v"))
		b := g.store.batch()
		b.AuthRevision = 1
		must(g.hub.Accept(g.ctx, b))
		g.ticks(2 * regrantTicks)
		v.set(nil, "k")
		g.tick()
		c.requireEvents(t, 3)
	})(t)
}
