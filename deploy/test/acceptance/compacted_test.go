package acceptance

import (
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

// Kubernetes' storage test RunTestWatchFromZero depends on this behaviour.
func TestCompactedPrevKVIsAbsent(t *testing.T) {
	onEach(t, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		s.must(s.put("a", "1"), s.put("a", "2"), s.put("a", "3"), &pb.CompactionRequest{Revision: s.base + 2, Physical: true})
		w := s.watching(&pb.WatchCreateRequest{Key: s.k("a"), StartRevision: s.base + 2, PrevKv: true})
		var previous []string
		for len(previous) < 2 {
			for _, ev := range w.recv().Events {
				previous = append(previous, s.showKV(ev.PrevKv))
			}
		}
		if got, want := fmt.Sprint(previous), "[- a=2(+1,+2,v2)]"; got != want {
			t.Errorf("previous versions %s, want %s", got, want)
		}
	})
}

// hashKV returns the text of the first endpoint's HashKV response, without the header.
func (s *scene) hashKV(revision int64) string {
	s.t.Helper()
	h, err := pb.NewMaintenanceClient(s.tg.conn).HashKV(s.ctx, &pb.HashKVRequest{Revision: revision})
	if err != nil {
		return showError(err)
	}
	return fmt.Sprintf("hash %d, compact revision %d", h.Hash, h.CompactRevision)
}

func TestHashKVSurvivesCompactionAtItsRevision(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		var revision int64
		var want string
		for _, last := range []any{s.put("b", "1"), s.del("a"), s.put("b", "2")} {
			s.must(s.put("a", "1"), s.put("a", "2"), last)
			revision = s.revision()
			want = s.hashKV(revision)
			s.must(s.put("c", "1"), &pb.CompactionRequest{Revision: revision, Physical: true})
			if tg.has(noHashAtCompactRevision) {
				want = errCompacted
			}
			// etcd stores the hash just after it has acknowledged the compaction.
			if _, err := pb.NewMaintenanceClient(tg.conn).Defragment(s.ctx, &pb.DefragmentRequest{}); err != nil {
				t.Fatal(err)
			}
			if got := s.hashKV(revision); got != want {
				t.Errorf("after the compaction at %d: %s, want %s", revision, got, want)
			}
		}
		if tg.Kind() != harness.Compact { // etcd keeps the hash only in memory
			return
		}
		if err := tg.Terminate(s.ctx, "m1"); err != nil {
			t.Fatal(err)
		}
		if err := tg.RestartWith("m1"); err != nil {
			t.Fatal(err)
		}
		if err := tg.WaitReady(s.ctx); err != nil {
			t.Fatal(err)
		}
		conn, err := dial(tg.Endpoints()[0])
		if err != nil {
			t.Fatal(err)
		}
		tg.conn.Close()
		tg.conn = conn
		if got := s.hashKV(revision); got != want {
			t.Errorf("after a restart: %s, want %s", got, want)
		}
	})
}

func TestCompactedWatchKeepsItsIDUntilItIsCanceled(t *testing.T) {
	onEach(t, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		s.must(s.put("a", "1"), s.put("a", "2"), &pb.CompactionRequest{Revision: s.base + 2})
		w := s.watching(&pb.WatchCreateRequest{Key: s.k("a"), StartRevision: s.base + 1, WatchId: 7})
		if got := w.recv(); !got.Canceled || got.CompactRevision == 0 {
			t.Fatalf("got %v, want a cancellation as compacted", got)
		}
		again := &pb.WatchCreateRequest{Key: s.k("a"), WatchId: 7}
		w.create(again)
		if got := w.recv(); !got.Canceled || got.WatchId != -1 {
			t.Fatalf("got %v, want a refusal of the duplicate ID", got)
		}
		w.cancel(7)
		w.cancel(7) // gets no response
		w.create(again)
		if got := w.recv(); !got.Canceled || got.WatchId != 7 || got.CompactRevision != 0 {
			t.Fatalf("got %v, want the response to the cancel request", got)
		}
		if got := w.recv(); !got.Created || got.Canceled {
			t.Fatalf("got %v, want a new watch", got)
		}
	})
}

func TestCompactionAfterALargeDeleteCancelsNoUpToDateWatcher(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		const keys, valueBytes = 100, 100_000
		s := newScene(t, tg)
		s.fillKeys(keys, 3, valueBytes)
		watch := func(key string, opts ...clientv3.OpOption) clientv3.WatchChan {
			events := tg.client.Watch(s.ctx, s.prefix+key, append(opts, clientv3.WithCreatedNotify())...)
			<-events
			return events
		}
		other, deleted := watch("config"), watch("0", clientv3.WithPrefix(), clientv3.WithPrevKV())
		s.must(s.delRange("0", "1"), s.put("heartbeat", ""))
		s.must(&pb.CompactionRequest{Revision: s.revision(), Physical: true}, s.put("config", ""))
		if got := <-other; len(got.Events) != 1 {
			t.Errorf("the watcher of another key got %d events: %v", len(got.Events), got.Err())
		}
		got := <-deleted
		if len(got.Events) != keys {
			t.Fatalf("the watcher of the deleted keys got %d events: %v", len(got.Events), got.Err())
		}
		for _, e := range got.Events {
			if len(e.PrevKv.GetValue()) != valueBytes {
				t.Fatalf("the event of %s lacks the previous value", e.Kv.Key)
			}
		}
	}, harness.Compact, harness.Split)
}
