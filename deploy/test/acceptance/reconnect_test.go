package acceptance

import (
	"errors"
	"fmt"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// TestWatchersOfARestartedGatewayShareHistory: all come back at once, each gets what it has
// missed, with prev_kv, and a store is asked far less often than there are watchers. In the
// group Large, 10,000 watchers get a million events.
func TestWatchersOfARestartedGatewayShareHistory(t *testing.T) {
	t.Parallel()
	const connections, missed = 100, 100
	watchers := 1000
	if tier.Large.Selected() {
		watchers = 10_000
	}
	onFresh(t, harness.Options{Members: 1, Gateways: 2}, func(t *testing.T, tg *target) {
		ctx := testContext(t)
		must := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		connect := func(gateway int) *clientv3.Client {
			c, err := tg.Client(tg.Endpoints()[gateway])
			must(c, err)
			t.Cleanup(func() { c.Close() })
			return c
		}
		writer := connect(0)
		first, err := writer.Put(ctx, "k", "0")
		must(first, err)
		var watches []clientv3.WatchChan
		for range connections {
			c := connect(1)
			for range watchers / connections {
				w := c.Watch(ctx, "k", clientv3.WithRev(first.Header.Revision+1), clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
				if r := <-w; !r.Created {
					t.Fatalf("not created: %v", r.Err())
				}
				watches = append(watches, w)
			}
		}
		must(nil, tg.Kill(ctx, "gatewayd-2"))
		for i := range missed {
			must(writer.Put(ctx, "k", fmt.Sprint(i+1)))
		}
		began := time.Now()
		must(nil, tg.Restart("gatewayd-2"))
		for _, w := range watches {
			for got := 0; got < missed; {
				r, open := <-w
				if !open {
					t.Fatalf("a watch ended after %d events", got)
				}
				for _, e := range r.Events {
					if string(e.PrevKv.GetValue()) != fmt.Sprint(got) || string(e.Kv.Value) != fmt.Sprint(got+1) {
						t.Fatalf("event %d is %v", got, e)
					}
					got++
				}
			}
		}
		reads := series(t, tg.Endpoints()[1], "quartet_gatewayd_watch_history_reads_total")
		t.Logf("%d events %v after the restart, by %v reads of history", watchers*missed, time.Since(began), reads)
		if reads == 0 || reads > float64(watchers)/2 {
			t.Errorf("%v reads of history for %d watchers", reads, watchers)
		}
	}, harness.Split)
}

// TestGatewaysWaitQuietlyForTheirMembers: one that loses them and one that starts without
// them neither spin nor hang, as etcd's proxy did (#19562, #21354).
func TestGatewaysWaitQuietlyForTheirMembers(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{Members: 1, Gateways: 2}, func(t *testing.T, tg *target) {
		ctx := testContext(t)
		must := func(errs ...error) {
			t.Helper()
			if err := errors.Join(errs...); err != nil {
				t.Fatal(err)
			}
		}
		quiet := func(when string) {
			const measured = time.Second
			before, err := tg.CPU()
			must(err, clock.Sleep(ctx, measured))
			after, err := tg.CPU()
			must(err)
			for _, name := range []string{"gatewayd-1", "gatewayd-2"} {
				if used, runs := after[name]; !runs || used-before[name] > measured/2 {
					t.Errorf("%s: %s (running: %v) used %v of CPU in %v", when, name, runs, used-before[name], measured)
				}
			}
		}
		must(tg.Kill(ctx, "stored-1"), tg.Kill(ctx, "consensusd-1"), tg.Kill(ctx, "gatewayd-2"), tg.Restart("gatewayd-2"))
		quiet("without members")
		must(tg.Restart("consensusd-1"), tg.Restart("stored-1"))
		for _, endpoint := range tg.Endpoints() {
			c, err := tg.Client(endpoint)
			must(err)
			defer c.Close()
			for _, err = c.Get(ctx, "k"); err != nil; _, err = c.Get(ctx, "k") {
				must(ctx.Err())
			}
		}
		quiet("after their restart")
	}, harness.Split)
}
