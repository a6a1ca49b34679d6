package acceptance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

// stuckCallMax has room for an election on a busy machine, and is below the 7 s after which
// a gateway gives up a request. The second within which a peer is left is held to by tests
// with a clock of their own, in services/cluster and beside its clients.
const stuckCallMax = 6500 * time.Millisecond

// TestNoCallWaitsForAStuckDaemon stops each daemon of the member that two gateways speak for,
// one on the bus and one without, and makes the usual kinds of calls at both.
func TestNoCallWaitsForAStuckDaemon(t *testing.T) {
	onFresh(t, harness.Options{Members: 3, Gateways: 4}, func(t *testing.T, tg *target) {
		ctx := slowContext(t)
		// Its ring holds nothing, so that every watch of the past asks a store.
		if err := errors.Join(tg.Kill(ctx, "gatewayd-4"), tg.RestartWith("gatewayd-4", "--nats=", "--watch-ring-bytes=1"), tg.WaitReady(ctx)); err != nil {
			t.Fatal(err)
		}
		gateways := []calls{usualCalls(ctx, t, tg, tg.Endpoints()[0]), usualCalls(ctx, t, tg, tg.Endpoints()[3])}
		for _, c := range []struct {
			stuck  string
			leader int
		}{{"stored-1", 1}, {"stored-1", 2}, {"consensusd-1", 2}, {"leased-1", 1}, {"nats", 1}, {"consensusd-1", 1}} {
			t.Run(fmt.Sprintf("%s while m%d leads", c.stuck, c.leader), func(t *testing.T) {
				for _, endpoint := range tg.Endpoints() {
					eventually(ctx, t, "no store is ejected", func() bool { return series(t, endpoint, "quartet_gatewayd_ejected_stores") == 0 })
				}
				s, to := newScene(t, tg), statusOf(t, tg.client, tg.Endpoints()[c.leader-1]).Header.MemberId
				if _, err := pb.NewMaintenanceClient(s.leaderConn()).MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: to}); err != nil {
					t.Fatal(err)
				}
				callAll(t, gateways)
				if err := tg.Pause(c.stuck); err != nil {
					t.Fatal(err)
				}
				defer tg.Resume(c.stuck)
				t.Log("at once:", callAll(t, gateways))
				if ofStore := strings.HasPrefix(c.stuck, "stored"); ofStore && series(t, tg.Endpoints()[3], "quartet_gatewayd_ejected_stores") == 0 {
					t.Error("the store is not ejected")
				}
				t.Log("then:   ", callAll(t, gateways))
			})
		}
	}, harness.Split)
}

// calls are those of one client, by name.
type calls map[string]func(context.Context) error

func usualCalls(ctx context.Context, t *testing.T, tg *target, endpoint string) calls {
	t.Helper()
	cl, err := tg.Client(endpoint)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cl.Close() })
	lease, err := cl.Grant(ctx, 600)
	if err != nil {
		t.Fatal(err)
	}
	key := "watched at " + endpoint
	past, err := cl.Put(ctx, key, "")
	if err != nil {
		t.Fatal(err)
	}
	running := cl.Watch(ctx, key, clientv3.WithRev(past.Header.Revision+1))
	event := func(ctx context.Context, watch clientv3.WatchChan) error {
		select {
		case r := <-watch:
			if len(r.Events) == 0 {
				return fmt.Errorf("no event: %v", r.Err())
			}
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	failed := func(_ any, err error) error { return err }
	// A call after a put needs a store that goes on.
	put := func(ctx context.Context) error { return failed(cl.Put(ctx, "k", "")) }
	return calls{
		"put":        put,
		"get":        func(ctx context.Context) error { return errors.Join(put(ctx), failed(cl.Get(ctx, "k"))) },
		"keep-alive": func(ctx context.Context) error { return errors.Join(put(ctx), failed(cl.KeepAliveOnce(ctx, lease.ID))) },
		"ttl":        func(ctx context.Context) error { return errors.Join(put(ctx), failed(cl.TimeToLive(ctx, lease.ID))) },
		"members":    func(ctx context.Context) error { return failed(cl.MemberList(ctx)) },
		"event":      func(ctx context.Context) error { return errors.Join(failed(cl.Put(ctx, key, "")), event(ctx, running)) },
		"history": func(ctx context.Context) error {
			return event(ctx, cl.Watch(ctx, key, clientv3.WithRev(past.Header.Revision)))
		},
	}
}

// callAll makes all calls at once, and tells how long each took at each gateway.
func callAll(t *testing.T, gateways []calls) (report string) {
	ctx, cancel := context.WithTimeout(t.Context(), stuckCallMax)
	defer cancel()
	names, began := slices.Sorted(maps.Keys(gateways[0])), time.Now()
	took := make([][]time.Duration, len(names))
	var all sync.WaitGroup
	for i, name := range names {
		took[i] = make([]time.Duration, len(gateways))
		for g, calls := range gateways {
			all.Go(func() {
				if err := calls[name](ctx); err != nil {
					t.Errorf("%s at gateway %d: %v", name, g+1, err)
				}
				took[i][g] = time.Since(began).Round(10 * time.Millisecond)
			})
		}
	}
	all.Wait()
	for i, name := range names {
		report += fmt.Sprint(" ", name, took[i])
	}
	return report
}
