package compact_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/invariant"
	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored/internal/apply"
	"github.com/quartet-kv/quartet/stored/internal/compact"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
	"github.com/quartet-kv/quartet/stored/internal/export"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// TestCrashInsideCompaction ends a store at some of a compaction's purges. The next life goes on,
// and after the next compaction nothing tells that there was a crash.
func TestCrashInsideCompaction(t *testing.T) {
	want, purges := compactTwice(t, -1)
	if purges < 3 || len(want) == 0 {
		t.Fatalf("%d purges leave %d rows", purges, len(want))
	}
	const crashes = 8
	for i := range crashes {
		crash := i * (purges - 1) / (crashes - 1)
		if got, _ := compactTwice(t, crash); !slices.Equal(got, want) {
			t.Errorf("crash at purge %d of %d: %d rows are left, not %d", crash, purges, len(got), len(want))
		}
	}
}

// TestAttachmentsEndWithTheirLease: they have no tombstones, and yet no answer, no copy and no
// compacted store has them, whether or not the lease's id is granted again.
func TestAttachmentsEndWithTheirLease(t *testing.T) {
	s := open(t, memory.NewDisk(), -1)
	s.apply(0, storetest.Command(logpb.Command_SESSION_OPEN, &logpb.SessionOpen{Nonce: []byte("n")}))
	session := s.index
	// In one entry, so that both leases of id 1 are granted at one index. Lease 3 stays.
	s.apply(session, slices.Concat(
		leaseCommands(logpb.Command_LEASE_GRANT, 3), attach("old", 3), leaseCommands(logpb.Command_LEASE_REVOKE, 2),
		leaseCommands(logpb.Command_LEASE_GRANT, 1), attach("new", 1))...)
	at := s.state.View().Stamp
	l, _, err := mvcc.EngineLease(s, 1, at)
	var told []string
	err = errors.Join(err, mvcc.EngineAttached(s, 1, l, at, func(key []byte) bool { told = append(told, string(key)); return true }))
	if err != nil || !slices.Equal(told, []string{"new1"}) {
		t.Errorf("lease 1 has %q: %v", told, err)
	}
	check := func(who string, rows engine.Iterator, want ...string) {
		t.Helper()
		defer rows.Close()
		var keys []string
		for rows.Next() {
			if key := rows.Row().Key; key[0] == row.PrefixAttachment {
				keys = append(keys, string(key[9:]))
			}
		}
		if rows.Err() != nil || !slices.Equal(keys, want) {
			t.Errorf("%s has attachments %q, want %q: %v", who, keys, want, rows.Err())
		}
	}
	check("the store", s.Iterate(engine.IterOptions{At: at, AllVersions: true}), "new1", "old1", "old2", "old3")
	check("a copy", export.NewRows(s, at, 0, -1), "new1", "old3")
	s.compact(session)
	check("the compacted store", s.Iterate(engine.IterOptions{At: at, AllVersions: true}), "new1", "old3")
}

// attach puts a key on each of the first leases.
func attach(prefix string, leases int) (all []*logpb.Command) {
	for id := range int64(leases) {
		all = append(all, storetest.Command(logpb.Command_PUT, &etcdserverpb.PutRequest{Key: fmt.Append(nil, prefix, id+1), Lease: id + 1}))
	}
	return all
}

// compactTwice returns the rows that two compactions leave, and how often the first one
// purged. The store ends when it would purge for the crash'th time; -1 is never.
func compactTwice(t *testing.T, crash int) (rows []string, purges int) {
	disk := memory.NewDisk()
	s := open(t, disk, crash)
	s.apply(0, storetest.Command(logpb.Command_SESSION_OPEN, &logpb.SessionOpen{Nonce: []byte("n")}))
	session := s.index
	rounds := 21 // of a thousand changes: more than a segment has
	if invariant.On {
		rounds = 3
	}
	for i := range rounds {
		var puts []*logpb.Command
		for k := range 1000 {
			puts = append(puts, storetest.Put(fmt.Sprintf("key%04d", k), fmt.Sprint(i)))
		}
		s.apply(session, append(puts, storetest.Delete("key0100", "key0200"))...)
	}
	const leases = 600
	s.apply(session, leaseCommands(logpb.Command_LEASE_GRANT, leases)...)
	granted := s.index
	s.apply(session, attach("leased", leases)...)
	s.compact(session)
	purges = s.purges
	if crash >= 0 {
		disk.PowerCut(func(engine.Row) bool { return true })
		next := open(t, disk, -1)
		next.index, next.seq = s.index, s.seq
		s = next
	}
	// What goes now was there before the first compaction. One lease has a version more, so
	// that no even number of them ends with a lease.
	s.apply(session, storetest.Command(logpb.Command_LESSOR_CLAIM, &logpb.LessorClaim{Member: 1}))
	s.apply(session, storetest.Command(logpb.Command_LEASE_CHECKPOINT, &logpb.LeaseCheckpoint{
		Claim: s.index, Leases: []*logpb.LeaseCheckpoint_Remaining{{Lease: &logpb.LeaseFence{Id: 1, GrantIndex: granted}, Seconds: 5}},
	}))
	s.apply(session, leaseCommands(logpb.Command_LEASE_REVOKE, leases)...)
	s.apply(session, storetest.Delete("key0200", "key0900"), storetest.Put("last", "1"))
	s.compact(session)
	it := s.Iterate(engine.IterOptions{At: engine.Stamp(s.state.View().Stamp), AllVersions: true})
	defer it.Close()
	for it.Next() {
		rows = append(rows, fmt.Sprintf("%q@%d", it.Row().Key, it.Row().Stamp))
	}
	return rows, purges
}

func leaseCommands(kind logpb.Command_Kind, n int) (all []*logpb.Command) {
	for id := range int64(n) {
		var body proto.Message = &etcdserverpb.LeaseGrantRequest{ID: id + 1, TTL: 60}
		if kind == logpb.Command_LEASE_REVOKE {
			body = &etcdserverpb.LeaseRevokeRequest{ID: id + 1}
		}
		all = append(all, storetest.Command(kind, body))
	}
	return all
}

var errCrash = errors.New("crash")

// store is an engine with what applies to it.
type store struct {
	engine.Engine
	t             *testing.T
	state         *mvcc.State
	machine       *apply.Machine
	index, seq    uint64
	purges, crash int
}

func open(t *testing.T, disk *memory.Disk, crash int) *store {
	t.Helper()
	e, err := disk.Open()
	if err != nil {
		t.Fatal(err)
	}
	s := &store{Engine: e, t: t, seq: 1, crash: crash}
	view, err := apply.LoadView(e)
	if err != nil {
		t.Fatal(err)
	}
	ks := keyspace.New(keyspace.Config{})
	ks.Begin().Commit(view.Revision)
	s.state = mvcc.New(ks, s, view)
	if s.machine, err = apply.Load(s.state, view); err != nil {
		t.Fatal(err)
	}
	return s
}

// Purge crashes when it is time. What was deleted stays so after every purge.
func (s *store) Purge(floor engine.Stamp, versions []engine.Version) error {
	if s.purges == s.crash {
		return errCrash
	}
	s.purges++
	var gone [][]byte
	for _, v := range versions {
		if !s.lives(v.Key) {
			gone = append(gone, v.Key)
		}
	}
	if err := s.Engine.Purge(floor, versions); err != nil {
		return err
	}
	for _, key := range gone {
		if s.lives(key) {
			s.t.Fatalf("purge %d brings %q back", s.purges, key)
		}
	}
	return nil
}

func (s *store) lives(key []byte) bool {
	value, _, err := s.Get(key, s.state.View().Stamp)
	if err != nil && !errors.Is(err, engine.ErrNotFound) {
		s.t.Fatal(err)
	}
	return len(value) > 0
}

// apply makes an entry of commands durable.
func (s *store) apply(session uint64, commands ...*logpb.Command) {
	s.t.Helper()
	batch := &logpb.Batch{Commands: commands}
	if session != 0 {
		batch.Session, batch.FirstSeq, batch.Acked = session, s.seq, s.seq-1
		s.seq += uint64(len(commands))
	}
	payload, err := proto.Marshal(batch)
	if err != nil {
		s.t.Fatal(err)
	}
	s.index++
	entry := &consensuspb.Entry{Index: s.index, Term: 1, Payload: payload}
	if _, err := s.machine.Apply(&consensuspb.DeliverResponse{Epoch: 1, ClusterId: 7, Term: 1, Entries: []*consensuspb.Entry{entry}}); err != nil {
		s.t.Fatal(err)
	}
	s.state.Publish(s.machine.View())
	b := s.machine.Take()
	if err := s.Commit(b.Position, b.Rows); err != nil {
		s.t.Fatal(err)
	}
	s.machine.Committed(b)
	s.state.Commit(b.Position, b.Revision)
	if _, err := s.Sync(); err != nil {
		s.t.Fatal(err)
	}
}

// compact gives up all history but the last revision's, or crashes.
func (s *store) compact(session uint64) {
	s.t.Helper()
	revision := s.state.View().Revision
	s.apply(session, storetest.Command(logpb.Command_COMPACT, &etcdserverpb.CompactionRequest{Revision: revision}))
	ctx, cancel := context.WithCancel(s.t.Context())
	defer cancel()
	c := compact.New(s.state,
		func(context.Context, engine.Stamp) error { return nil },
		func(_ context.Context, begin func()) error { begin(); return nil },
		func() {}, slog.New(slog.DiscardHandler), prometheus.NewCounter(prometheus.CounterOpts{Name: "purged"}))
	go func() {
		defer cancel()
		_ = c.Wait(ctx, revision) // or until the crash
	}()
	if err := c.Run(ctx); err != nil && !errors.Is(err, errCrash) {
		s.t.Fatal(err)
	}
}
