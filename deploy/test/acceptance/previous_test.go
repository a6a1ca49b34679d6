package acceptance

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/clock"
)

// The other stores have not read the previous values of the events that the killed store no longer publishes.
func TestPreviousValuesOutlastAKillOfThePublisher(t *testing.T) {
	tier.Slow.Require(t)
	const keys = 200
	const writers = 16
	const eventsPerStep = 3000
	onFresh(t, harness.Options{Members: 3}, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		ctx, cancel := context.WithCancel(patientContext(t))
		var load sync.WaitGroup
		defer load.Wait()
		defer cancel()
		events := tg.client.Watch(ctx, s.prefix, clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
		<-events
		padding := strings.Repeat("v", 1100) // too long for a store's value cache
		for range writers {
			load.Go(func() {
				for ctx.Err() == nil {
					_, _ = tg.client.Put(ctx, fmt.Sprint(s.prefix, rand.IntN(keys)), fmt.Sprint(rand.Int(), padding))
				}
			})
		}
		load.Go(func() {
			for clock.Sleep(ctx, 100*time.Millisecond) == nil {
				now, err := tg.client.Get(ctx, "any")
				if err == nil {
					_, _ = tg.client.Compact(ctx, now.Header.Revision)
				}
			}
		})
		values := make(map[string]string)
		watch := func() {
			for n := 0; n < eventsPerStep; {
				response, ok := <-events
				if !ok || response.Err() != nil {
					t.Fatalf("the watch has ended: %v", response.Err())
				}
				for _, e := range response.Events {
					got := string(e.PrevKv.GetValue())
					if got != values[string(e.Kv.Key)] {
						t.Fatalf("revision %d has the previous value %.20q, want %.20q", e.Kv.ModRevision, got, values[string(e.Kv.Key)])
					}
					values[string(e.Kv.Key)] = string(e.Kv.Value)
					n++
				}
			}
		}
		watch()
		leader, _, err := tg.Leader(ctx)
		noError(t, err)
		noError(t, tg.Kill(ctx, fmt.Sprint("stored-", leader)))
		watch()
	}, harness.Split)
}
