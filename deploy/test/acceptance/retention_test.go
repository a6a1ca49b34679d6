package acceptance

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// TestDeleteOfAnySizeReachesItsWatcherDespiteACompaction has a size on each side of every limit on the path of the events.
func TestDeleteOfAnySizeReachesItsWatcherDespiteACompaction(t *testing.T) {
	tier.Slow.Require(t)
	dependsOnEngine(t)
	t.Parallel()
	const nameBytes = 4
	const valueBytes = 16 << 10
	opts := harness.Options{Members: 1, Env: []string{
		"QUARTET_MEMBER_RING_BYTES_MAX=6MiB", "QUARTET_STORED_RING_BYTES_MAX=6MiB",
		"QUARTET_MEMBER_WATCH_RING_BYTES=4MiB", "QUARTET_GATEWAYD_WATCH_RING_BYTES=4MiB",
		"QUARTET_MEMBER_UNSENT_BYTES=40MiB", "QUARTET_GATEWAYD_UNSENT_BYTES=40MiB",
	}}
	onFresh(t, opts, func(t *testing.T, tg *target) {
		var writer sync.WaitGroup
		t.Cleanup(writer.Wait)
		writer.Go(func() { // the ring drops a batch only when a later one arrives
			for clock.Sleep(t.Context(), 2*time.Millisecond) == nil {
				_, _ = tg.client.Put(t.Context(), "heartbeat", "")
			}
		})
		for _, kib := range []int{
			400,    // below every limit
			900,    // above what a member's ring keeps for no follower, 512 KiB
			1800,   // above a NATS message, 1 MiB
			2800,   // above a watch stream's send queue, 2 MiB, and a chunk of history
			3600,   // above half of the store's ring
			5600,   // above the gateway's ring
			7200,   // above the store's ring
			9000,   // above what the state machine holds of a delete, 8 MiB
			12_000, // above what the gateway holds of a revision, a quarter of --unsent-bytes
		} {
			t.Run(fmt.Sprint(kib, "KiB"), func(t *testing.T) {
				s := newScene(t, tg)
				keys := kib << 10 / valueBytes
				s.fillKeys(keys, nameBytes, valueBytes)
				ctx, cancel := context.WithCancel(s.ctx)
				defer cancel()
				events := tg.client.Watch(ctx, s.prefix, clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
				<-events
				// This compaction outlasts any delay that the puts have caused. The next event shows that the watcher is up to date.
				s.must(&pb.CompactionRequest{Revision: s.revision(), Physical: true}, s.put("synced", ""))
				<-events
				s.must(s.delRange("0", "1"))
				put, err := tg.client.Put(ctx, "deleted", "")
				noError(t, err)
				s.must(&pb.CompactionRequest{Revision: put.Header.Revision})
				got := <-events
				if len(got.Events) != keys {
					t.Fatalf("got %d of %d events: %v", len(got.Events), keys, got.Err())
				}
				for _, e := range got.Events {
					if len(e.PrevKv.GetValue()) != valueBytes {
						t.Fatalf("the event of %s lacks the previous value", e.Kv.Key)
					}
				}
			})
		}
	}, harness.Compact, harness.Split)
}

// TestWatchersOutliveThePublisherUnderOverload watches a rare key, so that only a gap in the change feed can leave a watcher
// behind. The other writes replace each ring several times per second, and every write of the key is compacted at once.
func TestWatchersOutliveThePublisherUnderOverload(t *testing.T) {
	tier.Slow.Require(t)
	opts := harness.Options{Members: 3, Env: []string{"QUARTET_STORED_RING_BYTES_MAX=1MiB", "QUARTET_GATEWAYD_WATCH_RING_BYTES=1MiB"}}
	onFresh(t, opts, func(t *testing.T, tg *target) {
		ctx, cancel := context.WithCancel(slowContext(t))
		var writers sync.WaitGroup
		defer writers.Wait()
		defer cancel()
		for i := range 50 {
			writers.Go(func() {
				for ctx.Err() == nil {
					_, _ = tg.client.Put(ctx, fmt.Sprint("load", i), strings.Repeat("v", 16<<10)) // only the watched key matters
				}
			})
		}
		var watches []clientv3.WatchChan
		for _, endpoint := range tg.Endpoints() {
			client, err := tg.Client(endpoint)
			noError(t, err)
			defer client.Close()
			watches = append(watches, client.Watch(ctx, "rare", clientv3.WithPrevKV(), clientv3.WithCreatedNotify()))
			<-watches[len(watches)-1]
		}
		var written []int64
		writeFor := func(period time.Duration) {
			for end := time.Now().Add(period); time.Now().Before(end); {
				put, err := tg.client.Put(ctx, "rare", "v")
				noError(t, err)
				written = append(written, put.Header.Revision)
				_, err = tg.client.Compact(ctx, put.Header.Revision)
				noError(t, err)
			}
		}
		writeFor(2 * time.Second)
		leader, _, err := tg.Leader(ctx)
		noError(t, err)
		publisher := fmt.Sprint("stored-", leader)
		noError(t, tg.Pause(publisher)) // the other stores run ahead of it
		writeFor(time.Second)
		noError(t, tg.Kill(ctx, publisher))
		writeFor(time.Second)
		for i, watch := range watches {
			var got []int64
			for len(got) < len(written) {
				resp, open := <-watch
				if !open || resp.Canceled {
					t.Fatalf("the watch at gateway %d has ended after %d of %d events: %v", i+1, len(got), len(written), resp.Err())
				}
				for _, e := range resp.Events {
					if len(got) > 0 && e.PrevKv == nil {
						t.Errorf("the event of revision %d lacks the previous value", e.Kv.ModRevision)
					}
					got = append(got, e.Kv.ModRevision)
				}
			}
			if !slices.Equal(got, written) {
				t.Errorf("gateway %d has sent the revisions %v, want %v", i+1, got, written)
			}
		}
	}, harness.Split)
}
