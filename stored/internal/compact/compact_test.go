package compact_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored/internal/apply/applytest"
	"github.com/quartet-kv/quartet/stored/internal/compact"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

const ampleBytes = 192 << 20

// store is a store with a Compactor. It runs in a synctest bubble.
type store struct {
	*applytest.Store
	t         *testing.T
	disk      *rowstoretest.Disk
	compactor *compact.Compactor
	free      atomic.Int64
	purged    sum
	log       strings.Builder
}

// sum is a counter that a test can read.
type sum struct {
	prometheus.Counter
	total int
}

func (s *sum) Add(n float64) { s.total += int(n) }

// open starts a store on a disk. Its Compactor does not run yet.
func open(t *testing.T, disk *rowstoretest.Disk) *store {
	s := &store{Store: applytest.Load(t, disk.Open(t)), t: t, disk: disk}
	s.free.Store(1 << 40)
	s.compactor = compact.New(compact.Deps{
		State:      s.State,
		Sync:       func(context.Context, logid.Index) error { return s.Checkpoint() },
		KeepEvents: func(context.Context, int64) error { return nil },
		Begin:      func(_ context.Context, _ engine.Stamp, begin func()) error { begin(); return nil },
		Free:       func() (int64, error) { return s.free.Load(), nil },
		AmpleBytes: ampleBytes,
		Clock:      clock.Real(),
		Log:        slog.New(slog.NewTextHandler(&s.log, nil)),
		Versions:   &s.purged,
		Metrics:    compact.NewMetrics(prometheus.NewRegistry()),
	})
	return s
}

// settle returns when the Compactor has nothing to do but wait. The sleep outlasts the pauses between the
// Compactor's steps. synctest.Wait then orders the Compactor's writes before the caller's reads.
func settle() {
	time.Sleep(time.Minute + time.Second/2)
	synctest.Wait()
}

// start runs the Compactor until it waits. stop ends it and returns its error.
func (s *store) start(ctx context.Context) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- s.compactor.Run(ctx) }()
	settle()
	return func() error {
		cancel()
		return <-done
	}
}

// run runs the Compactor until it has done all its work.
func (s *store) run() {
	s.t.Helper()
	if err := s.start(s.t.Context())(); err != nil || !s.finished() {
		s.t.Fatalf("the compaction has not finished: %v", err)
	}
}

// finished reports whether Wait returns immediately for the compact revision.
func (s *store) finished() bool {
	ctx, cancel := context.WithCancel(s.t.Context())
	cancel()
	return s.compactor.Wait(ctx, s.View().Compact) == nil
}

func (s *store) compactTo(revision int64) {
	s.Apply(storetest.Command(logpb.Command_COMPACT, &etcdserverpb.CompactionRequest{Revision: revision}))
}

// overwrite puts 100 keys with values of 1 KiB, several times.
func (s *store) overwrite(rounds int) {
	for range rounds {
		var puts []*logpb.Command
		for k := range 100 {
			puts = append(puts, storetest.Put(fmt.Sprintf("key%02d", k), rowstoretest.Noise(1024)))
		}
		s.Apply(puts...)
	}
}

// rows describes the rows of the prefixes. They are all versions, or else the existing ones.
func (s *store) rows(allVersions bool, describe func(engine.Row) string, prefixes ...byte) (rows []string) {
	s.t.Helper()
	for _, prefix := range prefixes {
		it := s.Rows.Iterate(engine.IterOptions{Lower: []byte{prefix}, Upper: []byte{prefix + 1}, At: s.View().Stamp, AllVersions: allVersions})
		for it.Next() {
			if allVersions || len(it.Row().Value) > 0 {
				rows = append(rows, describe(it.Row()))
			}
		}
		if it.Close(); it.Err() != nil {
			s.t.Fatal(it.Err())
		}
	}
	return rows
}

func (s *store) wantVersions(prefix byte, want ...string) {
	s.t.Helper()
	if got := s.rows(true, name, prefix); !slices.Equal(got, want) {
		s.t.Errorf("rows of prefix %c are %q, want %q", prefix, got, want)
	}
}

// name is the user's key or the number of a row, after a minus sign for a tombstone.
func name(r engine.Row) (text string) {
	switch r.Key[0] {
	case row.PrefixKey:
		text = string(r.Key[1:])
	case row.PrefixAttachment:
		text = string(r.Key[9:])
	default:
		text = fmt.Sprint(row.Number(r.Key))
	}
	if len(r.Value) == 0 {
		return "-" + text
	}
	return text
}

func version(r engine.Row) string { return fmt.Sprintf("%q@%d", r.Key, r.Stamp) }

func grant(id int64) *logpb.Command {
	return storetest.Command(logpb.Command_LEASE_GRANT, &etcdserverpb.LeaseGrantRequest{ID: id, TTL: 60})
}

func revoke(id int64) *logpb.Command {
	return storetest.Command(logpb.Command_LEASE_REVOKE, &etcdserverpb.LeaseRevokeRequest{ID: id})
}

func attach(key string, id int64) *logpb.Command {
	return storetest.Command(logpb.Command_PUT, &etcdserverpb.PutRequest{Key: []byte(key), Lease: id})
}

func TestWhatStaysAtTheCompactRevision(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := open(t, rowstoretest.Memory(t))
		s.Apply(
			storetest.Put("old", "2"), storetest.Put("changed", "3"), storetest.Put("changed", "4"),
			storetest.Put("early", "5"), storetest.Delete("early", ""),
			storetest.Put("exact", "7"), storetest.Delete("exact", ""), // revision 8
			storetest.Put("changed", "9"), storetest.Delete("old", ""))
		s.compactTo(8)
		dataBytes := s.DataBytes()
		s.compactor.Defragment()
		s.run()
		if s.purged.total != 4 || s.DataBytes() >= dataBytes {
			t.Errorf("%d versions were purged, want 4; data of %d bytes became %d", s.purged.total, dataBytes, s.DataBytes())
		}
		if _, _, err := s.Rows.Get(row.Key([]byte("changed")), 3); !errors.Is(err, rowstore.ErrPurged) || s.Intact(7) == nil || s.Intact(8) != nil {
			t.Errorf("read below the compact revision: %v; Intact: %v below it and %v at it", err, s.Intact(7), s.Intact(8))
		}
		check := func() {
			t.Helper()
			s.wantVersions(row.PrefixKey, "changed", "changed", "-exact", "-old", "old")
			if it, err := s.At(8).Get([]byte("changed")); err != nil || string(it.Value) != "4" {
				t.Errorf("value at the compact revision: %q, %v", it.Value, err)
			}
		}
		check()
		s.disk.DropIndex(t) // the segments hold no more than the index did
		s = open(t, s.disk)
		check()
		s.wantVersions(row.PrefixHistory, "8", "9", "10")
	})
}

func TestEndedLeasesAndSessionsAreRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := open(t, rowstoretest.Memory(t))
		s.OpenSession()
		if err := s.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		s.Apply(storetest.Command(logpb.Command_SESSION_CLOSE, &etcdserverpb.LeaseRevokeResponse{}))
		if err := s.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		session := fmt.Sprint(s.OpenSession())
		// In one entry, so that both leases of ID 1 are granted at one index. Lease 3 stays.
		s.Apply(grant(1), grant(2), grant(3), attach("old1", 1), attach("old2", 2), attach("old3", 3),
			revoke(1), revoke(2), grant(1), attach("new1", 1))
		at := s.View().Stamp
		l, _, err := mvcc.StoredLease(s.Rows, 1, at)
		var attached []string
		err = errors.Join(err, mvcc.StoredAttached(s.Rows, 1, l, at, func(key []byte) bool {
			attached = append(attached, string(key))
			return true
		}))
		if err != nil || !slices.Equal(attached, []string{"new1"}) {
			t.Errorf("lease 1 has the keys %q: %v", attached, err)
		}
		var exported []string
		rows := mvcc.NewRows(s.Rows, at, 0, -1)
		defer rows.Close()
		for rows.Next() {
			if rows.Row().Key[0] == row.PrefixAttachment {
				exported = append(exported, name(rows.Row()))
			}
		}
		if rows.Err() != nil || !slices.Equal(exported, []string{"new1", "old3"}) {
			t.Errorf("an export has the attachments %q: %v", exported, rows.Err())
		}
		s.wantVersions(row.PrefixAttachment, "new1", "-old1", "old1", "-old2", "old2", "old3")
		s.wantVersions(row.PrefixLease, "1", "-1", "1", "-2", "2", "3")
		s.wantVersions(row.PrefixSession, "-1", "1")

		s.compactTo(s.View().Revision)
		s.run()
		s.wantVersions(row.PrefixAttachment, "new1", "old3")
		s.wantVersions(row.PrefixLease, "1", "3")
		s.wantVersions(row.PrefixSession, session)
	})
}

func TestPurgeWaitsForACheckpointAndForExports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := open(t, rowstoretest.Memory(t))
		s.Apply(storetest.Put("k", "2"), storetest.Put("k", "3"))
		synced, exported := make(chan struct{}), make(chan struct{})
		var wanted logid.Index
		s.compactor.Sync = func(_ context.Context, index logid.Index) error {
			wanted = index
			<-synced
			return s.Checkpoint()
		}
		s.compactor.Begin = func(_ context.Context, _ engine.Stamp, begin func()) error {
			<-exported
			begin()
			return nil
		}
		stop := s.start(t.Context())
		s.compactTo(3)
		for _, next := range []chan struct{}{synced, exported} {
			settle()
			if s.finished() || s.Intact(2) != nil || wanted != s.View().Log.Index {
				t.Errorf("finished %v, Intact %v, waits for index %d", s.finished(), s.Intact(2), wanted)
			}
			s.wantVersions(row.PrefixKey, "k", "k")
			close(next)
		}
		if err := errors.Join(s.compactor.Wait(t.Context(), 3), stop()); err != nil {
			t.Fatal(err)
		}
		s.wantVersions(row.PrefixKey, "k")
	})
}

func TestLittleGarbageWaitsForDefragment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, reclaims := rowstoretest.Memory(t), 0
		disk.WrapIndex(func(e engine.Engine) engine.Engine { return reclaiming{e, &reclaims} })
		s := open(t, disk)
		s.overwrite(5)
		s.compactTo(s.View().Revision)
		before := s.Rows.Sizes().Disk
		stop := s.start(t.Context())
		if now := s.Rows.Sizes().Disk; !s.finished() || now < before || reclaims != 0 {
			t.Errorf("finished %v; the compaction made %d bytes of %d, with %d merges", s.finished(), now, before, reclaims)
		}
		s.compactor.Defragment()
		settle()
		if now := s.Rows.Sizes().Disk; now > before/4 || reclaims != 1 {
			t.Errorf("Defragment made %d bytes of %d, with %d merges", now, before, reclaims)
		}
		if err := stop(); err != nil {
			t.Error(err)
		}
	})
}

// reclaiming counts the calls of Reclaim.
type reclaiming struct {
	engine.Engine
	calls *int
}

func (e reclaiming) Reclaim() error {
	*e.calls++
	return nil
}

func TestFullDiskPostponesTheRewrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := open(t, rowstoretest.Memory(t).WithDefaultSizes())
		s.overwrite(60)
		s.compactTo(s.View().Revision)
		before := s.Rows.Sizes().Disk
		s.free.Store(1 << 20)
		stop := s.start(t.Context())
		if now := s.Rows.Sizes().Disk; !s.finished() || now < before {
			t.Errorf("finished %v, with %d bytes of %d", s.finished(), now, before)
		}
		s.free.Store(10 << 20)
		settle()
		if err, now := stop(), s.Rows.Sizes().Disk; err != nil || now > before/10 {
			t.Errorf("the next attempt made %d bytes of %d: %v", now, before, err)
		}
		if n := strings.Count(s.log.String(), "reclaiming disk space failed"); n != 3 { // after 0, 10 and 30 s
			t.Errorf("the log has %d warnings:\n%s", n, &s.log)
		}
		if keys := s.rows(false, name, row.PrefixKey); len(keys) != 100 {
			t.Errorf("%d keys are left, want 100", len(keys))
		}
	})
}

// observed calls before ahead of each call that a compaction makes.
type observed struct {
	engine.Engine
	before func(call string)
}

func (e observed) Scan(lower, upper []byte, at engine.Stamp, each func(engine.Row) bool) error {
	e.before("iterate")
	return e.Engine.Scan(lower, upper, at, each)
}

func (e observed) Sync(mark uint64) error {
	e.before("sync")
	return e.Engine.Sync(mark)
}

func (e observed) Purge(versions []engine.Version) error {
	e.before("purge")
	return e.Engine.Purge(versions)
}

// TestInterruptedCompactionIsRepeated stops a store inside a compaction. The restarted store has the
// same state, and after the next compaction it has the same rows as a store that was not stopped.
func TestInterruptedCompactionIsRepeated(t *testing.T) {
	var want, calls []string
	synctest.Test(t, func(t *testing.T) { want, calls = compactTwice(t, -1, nil) })
	sync, purge := slices.Index(calls, "sync"), slices.Index(calls, "purge")
	if sync < 2 || purge < sync || len(calls) < purge+4 {
		t.Fatalf("%d calls, with a sync at %d and a purge at %d: the compaction lacks a stage", len(calls), sync, purge)
	}
	powerCut := func(s *store, _ func()) { s.disk.Crash(50, rand.New(rand.NewPCG(1, 1))) }
	for how, interrupt := range map[string]func(s *store, cancel func()){
		"shutdown":  func(_ *store, cancel func()) { cancel() },
		"power cut": powerCut,
		"rebuild":   powerCut,
	} {
		for _, call := range []int{sync / 2, sync, purge, purge + 1, (purge + len(calls)) / 2, len(calls) - 1} {
			t.Run(fmt.Sprintf("%s at call %d", how, call), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					if got, _ := compactTwice(t, call, &interruption{interrupt, how == "rebuild"}); !slices.Equal(got, want) {
						t.Errorf("%d rows are left, want %d", len(got), len(want))
					}
				})
			})
		}
	}
}

type interruption struct {
	do        func(s *store, cancel func())
	dropIndex bool
}

// compactTwice returns the versions that two compactions leave, and the calls of the engine that the
// first compaction made. If i is not nil, it interrupts the first compaction at a call.
func compactTwice(t *testing.T, call int, i *interruption) (versions, calls []string) {
	const leases = 40
	prefixes := []byte{row.PrefixAttachment, row.PrefixKey, row.PrefixLease}
	disk, before := rowstoretest.Memory(t), func(string) {}
	disk.WrapIndex(func(e engine.Engine) engine.Engine { return observed{e, func(call string) { before(call) }} })
	s := open(t, disk)
	s.overwrite(6)
	for id := range int64(leases) {
		s.Apply(grant(id+1), attach(fmt.Sprint("leased", id), id+1))
	}
	s.Apply(revoke(leases), storetest.Delete("key10", "key20"), storetest.Put("key00", "last"))
	s.compactTo(s.View().Revision)
	if err := s.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	state := s.rows(false, version, prefixes...)

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	before = func(name string) {
		if calls = append(calls, name); len(calls) == call+1 {
			i.do(s, cancel)
		}
	}
	s.compactor.Defragment()
	if err := s.start(ctx)(); (err != nil) != (s.Rows.Err() != nil) || len(calls) <= call {
		t.Errorf("Run returned %v after %d calls, and the store's error is %v", err, len(calls), s.Rows.Err())
	}
	before = func(string) {}
	if i != nil && i.dropIndex {
		disk.DropIndex(t)
	}
	s = open(t, disk)
	if got := s.rows(false, version, prefixes...); !slices.Equal(got, state) {
		t.Errorf("%d rows exist after the restart, want %d", len(got), len(state))
	}
	s.run()

	// The second compaction removes rows that existed before the first one.
	for id := range int64(leases / 2) {
		s.Apply(revoke(id + 1))
	}
	s.Apply(storetest.Delete("key20", "key90"), storetest.Put("last", "1"))
	s.compactTo(s.View().Revision)
	s.compactor.Defragment()
	s.run()
	disk.DropIndex(t) // so that the versions are those of the segments
	return open(t, disk).rows(true, version, append(prefixes, row.PrefixHistory)...), calls
}
