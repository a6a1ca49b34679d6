package migrate

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

const loadPrefix = "load/"

// One client writes and watches from before the migration until the new cluster has taken over the source's addresses.
func TestMigrationUnderLoadLosesNothing(t *testing.T) {
	tier.Etcd.Require(t)
	t.Parallel()
	for _, kind := range []harness.Kind{harness.Etcd34, harness.Etcd37} {
		t.Run(string(kind), func(t *testing.T) {
			f := startSource(t, harness.Options{Kind: kind, Members: 3})
			f.preload()
			events := f.client.Watch(f.ctx, loadPrefix, clientv3.WithPrefix(), clientv3.WithRev(f.put("start")))
			load := f.startLoad()
			migrations := []*running{f.start(0, nil), f.start(1, nil), f.start(2, nil)}
			for _, r := range migrations {
				r.waitReady()
			}
			load.awaitMorePuts()
			f.do(f.freeze())
			for _, r := range migrations {
				r.wait()
			}
			f.switchOver()
			load.awaitMorePuts()
			load.stop()

			resp, err := f.client.Get(f.ctx, loadPrefix, clientv3.WithPrefix())
			f.must(err)
			stored := map[string]int64{}
			for _, kv := range resp.Kvs {
				stored[string(kv.Key)] = kv.ModRevision
			}
			for key, revision := range load.acknowledged {
				if stored[key] != revision {
					f.Errorf("the put of %s had revision %d, but the new cluster has it at %d", key, revision, stored[key])
				}
			}
			// The load is the only writer, so the cluster's revision is that of an event.
			if watched := f.readEvents(events, resp.Header.Revision); !maps.Equal(watched, stored) {
				f.Errorf("the watch returned\n%v\nand the new cluster has\n%v", watched, stored)
			}
		})
	}
}

// preload writes 5,000 keys, so that the copy and the comparison overlap with many puts.
func (f *fixture) preload() {
	for i := range 50 {
		var puts []clientv3.Op
		for j := range 100 {
			puts = append(puts, clientv3.OpPut(fmt.Sprint("old/", i, "/", j), strings.Repeat("v", 256)))
		}
		f.do(f.client.Txn(f.ctx).Then(puts...).Commit())
	}
}

// putLoad is several writers that put new keys, and continue after an error.
type putLoad struct {
	*fixture
	stop func() // waits for the puts in flight

	mu           sync.Mutex
	acknowledged map[string]int64 // revisions, by key
}

// startLoad starts at most 200 puts per second.
func (f *fixture) startLoad() *putLoad {
	const writers = 4
	ctx, cancel := context.WithCancel(f.ctx)
	var group sync.WaitGroup
	l := &putLoad{fixture: f, acknowledged: map[string]int64{}}
	l.stop = func() {
		cancel()
		group.Wait()
	}
	f.Cleanup(l.stop)
	for writer := range writers {
		group.Go(func() {
			for n := 0; clock.Sleep(ctx, 20*time.Millisecond) == nil; n++ {
				l.tryPut(fmt.Sprint(loadPrefix, writer, "/", n))
			}
		})
	}
	return l
}

func (l *putLoad) tryPut(key string) {
	resp, err := l.client.Put(l.ctx, key, "value")
	if err != nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acknowledged[key] = resp.Header.Revision
}

func (l *putLoad) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.acknowledged)
}

// awaitMorePuts waits until 100 further puts have succeeded.
func (l *putLoad) awaitMorePuts() {
	l.Helper()
	for want := l.count() + 100; l.count() < want; {
		l.must(clock.Sleep(l.ctx, 20*time.Millisecond))
	}
}

// readEvents reads a watch up to a revision, and returns the revision of each key. The revisions must rise.
func (f *fixture) readEvents(events clientv3.WatchChan, last int64) map[string]int64 {
	watched := map[string]int64{}
	for revision := int64(0); revision < last; {
		resp, open := <-events
		if !open || resp.Err() != nil {
			f.Fatalf("the watch has ended at revision %d of %d: %v", revision, last, resp.Err())
		}
		for _, e := range resp.Events {
			if e.Kv.ModRevision <= revision {
				f.Errorf("the watch returned revision %d after revision %d", e.Kv.ModRevision, revision)
			}
			revision = e.Kv.ModRevision
			watched[string(e.Kv.Key)] = revision
		}
	}
	return watched
}
