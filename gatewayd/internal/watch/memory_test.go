package watch

import (
	"context"
	"errors"
	"runtime"
	"testing"

	"google.golang.org/grpc/mem"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/lib/kv"
)

func entryOf(revision int64, valueBytes int) *entry {
	return newEntry(&buspb.Revision{Revision: revision, Events: []*buspb.Event{{Key: []byte("a"), Kv: make([]byte, valueBytes)}}})
}

func TestRingIsSmallWithoutWatchStreams(t *testing.T) {
	r := ring{bytesMax: 8 << 20}
	for revision := range int64(1000) {
		r.append(entryOf(revision, 1000), true)
	}
	full := r.bytes
	r.append(entryOf(1000, 1000), false)
	if full < 2<<20 || r.bytes > unwatchedRingBytes || r.behind > 0 || len(r.entries) == 0 {
		t.Errorf("the ring went from %d to %d bytes, and %d dropped bytes are reachable", full, r.bytes, r.behind)
	}
}

func TestRingHoldsNoMoreThanItsBound(t *testing.T) {
	r := ring{bytesMax: 8 << 20}
	revision := int64(1)
	for ; len(r.entries) < 10_000; revision++ { // many small ones: room for as many
		r.append(entryOf(revision, 10), true)
	}
	snapshot, ok := r.from(revision-5, revision-1)
	if !ok || len(snapshot) != 5 || snapshot[0].revision != revision-5 {
		t.Fatalf("%d entries, %v", len(snapshot), ok)
	}
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	for range 300 { // then large ones
		r.append(entryOf(revision, 1<<20), true)
		revision++
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	if grown := int64(after.HeapAlloc) - int64(before.HeapAlloc); grown > 32<<20 {
		t.Fatalf("holds %d MiB", grown>>20)
	}
	if r.bytes > r.bytesMax || r.first(revision-1) != revision-int64(len(r.entries)) {
		t.Fatalf("%d bytes, first %d", r.bytes, r.first(revision-1))
	}
	if _, ok := r.from(revision-100, revision-1); ok {
		t.Fatal("gave entries that it does not have")
	}
	for i, e := range snapshot {
		if e == nil || e.revision != snapshot[0].revision+int64(i) {
			t.Fatal("a slice that was handed out changed")
		}
	}
	runtime.KeepAlive(&r)
}

func responseOf(bytes int) response {
	return response{message: &Message{buffers: mem.BufferSlice{mem.SliceBuffer(make([]byte, bytes))}, bytes: bytes}, bytes: bytes}
}

func TestOutboxRefusesAndSaysOnceWhenThereIsRoom(t *testing.T) {
	o := newOutbox(100, nil)
	if fits, wake := o.offer(responseOf(500)); !fits || !wake {
		t.Fatal("refused although nothing waits")
	}
	if fits, _ := o.offer(responseOf(1)); fits {
		t.Fatal("took more than its bound")
	}
	o.put(responseOf(10)) // an answer to the client
	taken, _ := o.take(nil)
	if len(taken) != 2 {
		t.Fatalf("took %d responses", len(taken))
	}
	if first, _ := o.sent(taken[0]); !first {
		t.Fatal("does not say that there is room")
	}
	if second, _ := o.sent(taken[1]); second {
		t.Fatal("says so twice")
	}
	for _, step := range []struct {
		bytes int
		fits  bool
	}{{60, true}, {30, true}, {60, false}} {
		if fits, _ := o.offer(responseOf(step.bytes)); fits != step.fits {
			t.Fatalf("%d bytes: want %v", step.bytes, step.fits)
		}
	}
	taken, _ = o.take(taken)
	if drained, _ := o.sent(taken[0]); !drained { // 30 are left: 60 fit
		t.Fatal("does not say that there is room")
	}
}

func TestOutboxEndWakesBothSides(t *testing.T) {
	o := newOutbox(1, nil)
	o.put(responseOf(5))
	room := make(chan bool)
	go func() { room <- o.waitRoom() }()
	o.end(context.Canceled)
	o.end(nil)
	if <-room {
		t.Fatal("there is room in an outbox that has ended")
	}
	if _, err := o.take(nil); !errors.Is(err, context.Canceled) {
		t.Fatalf("ended with %v", err)
	}
}

func heapBytes() int64 {
	var s runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&s)
	return int64(s.HeapAlloc)
}

func TestSmallEventDoesNotHoldItsTransaction(t *testing.T) {
	before := heapBytes()
	var waiting []mem.Buffer
	for range 100 {
		waiting = append(waiting, encodeEvents([]*buspb.Event{{Kv: []byte("marker")}, {Kv: make([]byte, 1<<20)}}, false)[0])
	}
	if held := heapBytes() - before; held > 10<<20 {
		t.Errorf("100 small events hold %d MB", held>>20)
	}
	runtime.KeepAlive(waiting)
}

func TestWatchersThatResumeApartShareEvents(t *testing.T) {
	var entries []*entry
	c := cohort{responseBytes: catchUpBytesMax}
	for revision := range int64(500) {
		entries = append(entries, entryOf(revision+1, 900))
		c.groups = append(c.groups, &group{want: want{span: kv.SpanOf([]byte("a"), nil)}, next: revision + 1})
	}
	before := heapBytes()
	c.gather(entries)
	c.finish(500)
	matched := c.take(500)
	held := heapBytes() - before
	if held > 10<<20 || matched[0].found[0].count != len(entries) {
		t.Errorf("%d events of the first watcher; all hold %d MB", matched[0].found[0].count, held>>20)
	}
	runtime.KeepAlive(matched)
}

func TestHistoryReadsGrowWhileTheClientKeepsUp(t *testing.T) {
	w := &watcher{stride: 1}
	var revisions int64
	for range 20 {
		revisions += w.nextRead()
	}
	if revisions < 200 {
		t.Fatalf("20 round trips read only %d revisions", revisions)
	}
}
