package read

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored/internal/apply/applytest"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

const getTakes = 10 * time.Microsecond

// isLookup reports whether a scan reads a single key.
func isLookup(lower, upper []byte) bool { return string(upper) == string(lower)+"\x00" }

// slowEngine takes a while to find an old version.
type slowEngine struct{ engine.Engine }

func (e slowEngine) Scan(lower, upper []byte, at engine.Stamp, each func(engine.Row) bool) error {
	if isLookup(lower, upper) {
		time.Sleep(getTakes) // synctest's clock
	}
	return e.Engine.Scan(lower, upper, at, each)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

type chunks struct {
	grpc.ServerStream
	each func(*storepb.HistoryChunk)
}

func (chunks) Context() context.Context             { return context.Background() }
func (c chunks) Send(m *storepb.HistoryChunk) error { c.each(m); return nil }

func TestWhoRestsWhileReadingHistory(t *testing.T) {
	const revisions, far = 5000, 1_000_000
	disk := rowstoretest.Memory(t).WithDefaultSizes()
	disk.Config.LookupBytes = 1 // the index exceeds the block cache, so each event needs the engine
	disk.WrapIndex(func(e engine.Engine) engine.Engine { return slowEngine{e} })
	rows := disk.Open(t)
	for revision := int64(0); revision <= revisions; revision++ { // each event has a previous version
		key, stamp := []byte("a"), engine.Stamp(revision)
		value := kv.Encode(&keyspace.Item{Key: key, Mod: revision, Version: revision + 1})
		h := row.History{Stamp: uint64(stamp), Changes: []row.Change{{Key: key}}}
		must(t, rows.Append(engine.Row{Key: row.Key(key), Value: value, Stamp: stamp}))
		must(t, rows.Append(engine.Row{Key: row.HistoryKey(revision), Value: h.Encode(), Stamp: stamp}))
	}
	must(t, rows.Checkpoint(engine.Position{Stamp: revisions}))
	for name, c := range map[string]struct {
		cores, behind, writesPerSecond int
		rests                          bool
	}{
		"far behind some writes": {2, far, 500, true},
		"without writes":         {2, far, 0, false},
		"behind a flood":         {2, far, 30_000, false},
		"nearly there":           {2, revisions, 500, false},
		"with cores to spare":    {8, far, 500, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, next := time.Now(), int64(1)
			view := func() mvcc.View {
				return mvcc.View{Meta: row.Meta{Revision: int64(c.behind) + int64(time.Since(began).Seconds()*float64(c.writesPerSecond))}}
			}
			state := mvcc.New(keyspace.New(keyspace.Config{}), rows, view())
			s := NewServer(state, 1<<30, nil, Metrics{Histories: prometheus.NewCounter(prometheus.CounterOpts{})})
			s.scans = make(chan struct{}, c.cores/2)
			err := s.History(&storepb.HistoryRequest{Key: []byte("a"), From: 1, To: revisions, PrevKv: true}, chunks{each: func(m *storepb.HistoryChunk) {
				for _, r := range m.Revisions {
					if r.Revision != next {
						t.Fatalf("%s: revision %d, want %d", name, r.Revision, next)
					}
					next++
				}
				state.Publish(view())
			}})
			const worked = revisions * getTakes
			if rested := time.Since(began) - worked; err != nil || next != revisions+1 || c.rests && rested < 2*worked || !c.rests && rested > 0 {
				t.Errorf("%s: came to %d, worked %v and rested %v: %v", name, next, worked, rested, err)
			}
		})
	}
}

// recorded is a store with the events that it has published, which its history must repeat.
type recorded struct {
	*applytest.Store
	t      *testing.T
	disk   *rowstoretest.Disk
	events []*buspb.Revision
}

func newRecorded(t *testing.T, disk *rowstoretest.Disk) *recorded {
	return &recorded{Store: applytest.Load(t, disk.Open(t)), t: t, disk: disk}
}

func (s *recorded) apply(commands ...*logpb.Command) {
	s.events = append(s.events, s.Apply(commands...).Revisions...)
}

// churn puts, deletes and recreates a few keys.
func (s *recorded) churn(commands, valueBytes int) {
	for i := range commands {
		if key := fmt.Sprint("k", i%7); i%5 == 4 {
			s.apply(storetest.Delete(key, ""))
		} else {
			s.apply(storetest.Put(key, fmt.Sprintf("%0*d", valueBytes, i)))
		}
	}
}

// compact compacts to a revision, purges the index and rewrites the segments.
func (s *recorded) compact(revision int64) {
	proceed := func() error { return nil }
	s.apply(storetest.Command(logpb.Command_COMPACT, &etcdserverpb.CompactionRequest{Revision: revision}))
	must(s.t, s.Checkpoint())
	floor, err := s.StampOf(revision)
	must(s.t, err)
	s.Purging(revision)
	_, err = s.Rows.Purge(floor, proceed)
	must(s.t, err)
	must(s.t, s.Rows.Seal())
	before := s.Rows.Sizes().Disk
	if must(s.t, s.Rows.Collect(revision, func() int64 { return math.MaxInt64 }, proceed)); s.Rows.Sizes().Disk >= before {
		s.t.Fatal("no segment was rewritten")
	}
}

// read returns the events of the keys in [lo, hi) from a revision on, with their previous values. It
// calls between after each chunk.
func (s *recorded) read(lo, hi string, from int64, between func(*storepb.HistoryChunk)) (events []*buspb.Event, err error) {
	server := NewServer(s.State, 1<<30, slog.New(slog.DiscardHandler), Metrics{Histories: prometheus.NewCounter(prometheus.CounterOpts{})})
	req := &storepb.HistoryRequest{Key: []byte(lo), RangeEnd: []byte(hi), From: from, PrevKv: true}
	err = server.History(req, chunks{each: func(c *storepb.HistoryChunk) {
		for _, r := range c.Revisions {
			events = append(events, r.Events...)
		}
		between(c)
	}})
	return events, err
}

// check compares the result of read with the published events.
func (s *recorded) check(lo, hi string, from int64, between func(*storepb.HistoryChunk)) {
	s.t.Helper()
	var want []*buspb.Event
	for _, r := range s.events {
		for _, e := range r.Events {
			if r.Revision < from || string(e.Key) < lo || string(e.Key) >= hi {
				continue
			}
			if r.Revision == s.View().Compact {
				e = &buspb.Event{Key: e.Key, Kv: e.Kv, Delete: e.Delete}
			}
			want = append(want, e)
		}
	}
	got, err := s.read(lo, hi, from, between)
	if err != nil || len(got) != len(want) || len(want) == 0 {
		s.t.Fatalf("%d events from revision %d, want %d: %v", len(got), from, len(want), err)
	}
	for i := range want {
		if !proto.Equal(got[i], want[i]) {
			s.t.Fatalf("event %d from revision %d is %.200v, want %.200v", i, from, got[i], want[i])
		}
	}
}

func TestSlowHistoryReportsProgressWithinARevision(t *testing.T) {
	const keys, stall = 40, 100 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		disk := rowstoretest.Memory(t)
		disk.Config.LookupBytes = 1
		disk.WrapIndex(func(e engine.Engine) engine.Engine { return coldEngine{e, stall} })
		s := newRecorded(t, disk)
		for i := range keys {
			s.apply(storetest.Put(fmt.Sprint("k", i), "v"))
		}
		s.apply(storetest.Delete("k", "l"))
		s.churn(keys, 1)
		must(t, s.Checkpoint())
		began, last, through := time.Now(), time.Now(), int64(0)
		s.check("k", "l", 1, func(c *storepb.HistoryChunk) {
			if silence := time.Since(last); silence >= cluster.Patience || len(c.Revisions) > 0 && c.Revisions[0].Revision <= through {
				t.Fatalf("after %v and revision %d: %v", silence, through, c)
			}
			last, through = time.Now(), c.Through
		})
		if took := time.Since(began); took < 3*cluster.Patience {
			t.Errorf("the history took only %v", took)
		}
	})
}

// A gateway ends a watcher's response before a revision that a chunk leaves incomplete. etcd would not split it there.
func TestSlowHistoryEndsItsChunksBetweenSmallRevisions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := rowstoretest.Memory(t)
		disk.Config.LookupBytes = 1
		disk.WrapIndex(func(e engine.Engine) engine.Engine { return coldEngine{e, historyChunkTime / 3} })
		s := newRecorded(t, disk)
		s.churn(100, 1)
		must(t, s.Checkpoint())
		count := 0
		s.check("k0", "k3", 1, func(c *storepb.HistoryChunk) {
			count++
			if n := len(c.Revisions); n > 0 && c.Revisions[n-1].Revision > c.Through {
				t.Errorf("a chunk has revision %d, but is complete only up to %d", c.Revisions[n-1].Revision, c.Through)
			}
		})
		if count < 3 {
			t.Errorf("the history has only %d chunks", count)
		}
	})
}

// coldEngine reads each version from a slow disk.
type coldEngine struct {
	engine.Engine
	stall time.Duration
}

func (e coldEngine) Scan(lower, upper []byte, at engine.Stamp, each func(engine.Row) bool) error {
	if isLookup(lower, upper) {
		time.Sleep(e.stall)
	}
	return e.Engine.Scan(lower, upper, at, each)
}

func ignore(*storepb.HistoryChunk) {}

func TestHistoryHasPreviousValuesWhereverTheyAreStored(t *testing.T) {
	s := newRecorded(t, rowstoretest.Memory(t))
	check := func() {
		t.Helper()
		s.check("k", "l", 1, ignore)
		s.check("k2", "k4", 50, ignore)
	}
	s.churn(100, 100)
	check() // in the write buffer
	must(t, s.Checkpoint())
	check() // in the index
	s.churn(100, 100)
	check() // in both
	must(t, s.Checkpoint())
	s.disk.DropIndex(t)
	s.Store = applytest.Load(t, s.disk.Open(t))
	check()
	s.disk.Config.LookupBytes = 1
	s.Store = applytest.Load(t, s.disk.Open(t))
	s.churn(100, 100)
	check() // in the write buffer, and in an index that exceeds the block cache
}

func TestHistoryOfARevisionWithManyParts(t *testing.T) {
	const keys = 2*row.HistoryChangesMax + 10
	s := newRecorded(t, rowstoretest.Memory(t).WithDefaultSizes())
	var puts []*logpb.Command
	for i := range keys {
		puts = append(puts, storetest.Put(fmt.Sprintf("k%05d", i), strings.Repeat("v", 300)))
	}
	s.apply(puts...)
	must(t, s.Checkpoint())
	s.apply(storetest.Delete("k", "l"))
	deleted := s.View().Revision
	s.apply(storetest.Put("k08200", "again"))

	var through []int64
	s.check("k", "l", deleted, func(c *storepb.HistoryChunk) { through = append(through, c.Through) })
	if len(through) < 2 || through[0] != deleted-1 || through[len(through)-1] != deleted+1 {
		t.Errorf("chunks end at %v, want revision %d divided between chunks", through, deleted)
	}
	s.check("k08195", "l", 1, ignore) // only in the last part
}

func TestHistoryAcrossARewriteOfSegments(t *testing.T) {
	disk := rowstoretest.Memory(t)
	disk.Config.SegmentBytes, disk.Config.BufferBytes = 1<<20, 1<<20 // the rewrite replaces the segment that is being read
	s := newRecorded(t, disk)
	s.churn(3*historyRevisionsMax, 10)
	compactOnce := func(revision int64) func(*storepb.HistoryChunk) {
		return func(*storepb.HistoryChunk) {
			if s.View().Compact < revision {
				s.compact(revision)
			}
		}
	}
	s.check("k", "l", 200, compactOnce(100))
	s.check("k", "l", 100, ignore)
	if _, err := s.read("k", "l", 99, ignore); !errors.Is(err, rpctypes.ErrGRPCCompacted) {
		t.Errorf("read below the compact revision: %v", err)
	}
	if _, err := s.read("k", "l", 100, compactOnce(2*historyRevisionsMax)); !errors.Is(err, rpctypes.ErrGRPCCompacted) {
		t.Errorf("read that a compaction overtakes: %v", err)
	}
}
