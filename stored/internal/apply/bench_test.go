package apply_test

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/version"
	"github.com/quartet-kv/quartet/stored/internal/apply"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

// BenchmarkPut applies entries of 64 puts of 256 bytes over 100,000 keys, 16 entries at a time. It
// includes the checkpoints, which a store makes on another goroutine.
func BenchmarkPut(b *testing.B) {
	b.Run("memory", func(b *testing.B) { benchmarkPut(b, rowstoretest.Memory(b)) })
	b.Run("badger", func(b *testing.B) { benchmarkPut(b, rowstoretest.Badger(b)) })
}

// benched is a machine over a row store, with the log of one session.
type benched struct {
	b       *testing.B
	state   *mvcc.State
	machine *apply.Machine
	index   uint64
	seq     uint64
}

func newBenched(b *testing.B, disk *rowstoretest.Disk) *benched {
	s := &benched{b: b}
	s.state, s.machine = load(b, disk.WithDefaultSizes().Open(b), true)
	open := &logpb.Command{Kind: logpb.Command_SESSION_OPEN, Body: encode(&logpb.SessionOpen{Nonce: []byte("n")})}
	s.apply([]*consensuspb.Entry{s.entry(&logpb.Batch{Commands: []*logpb.Command{open}})})
	return s
}

func (s *benched) entry(batch *logpb.Batch) *consensuspb.Entry {
	s.index++
	return &consensuspb.Entry{Index: s.index, Term: 1, Payload: encode(batch)}
}

// commands is an entry of the session's next commands.
func (s *benched) commands(commands ...*logpb.Command) *consensuspb.Entry {
	e := s.entry(&logpb.Batch{Session: 1, FirstSeq: s.seq + 1, Acked: s.seq, Needs: version.CommandsV2, Commands: commands})
	s.seq += uint64(len(commands))
	return e
}

// apply applies entries and makes a checkpoint if one is due.
func (s *benched) apply(entries []*consensuspb.Entry) {
	if _, err := s.machine.Apply(&consensuspb.DeliverResponse{Epoch: 1, ClusterId: 7, Entries: entries}); err != nil {
		s.b.Fatal(err)
	}
	s.state.Publish(s.machine.View())
	if s.state.Rows.Full() {
		checkpoint(s.b, s.machine, s.state.Rows)
	}
}

func benchmarkPut(b *testing.B, disk *rowstoretest.Disk) {
	const perEntry, perBatch, keys = 64, 16, 100_000
	s := newBenched(b, disk)
	value := make([]byte, 256)
	var entries []*consensuspb.Entry
	for n := 0; n < b.N; {
		var commands []*logpb.Command
		for range perEntry {
			n++
			key := fmt.Sprintf("key-%08d", (n*7919)%keys)
			commands = append(commands, &logpb.Command{Kind: logpb.Command_PUT, Body: encode(&etcdserverpb.PutRequest{Key: []byte(key), Value: value})})
		}
		entries = append(entries, s.commands(commands...))
	}
	b.ReportAllocs()
	b.ResetTimer()
	for some := range slices.Chunk(entries, perBatch) {
		s.apply(some)
	}
}

// BenchmarkExpire ends leases that have a key each, in no order and 512 with a command. An
// operation is a lease: give -benchtime 100000x for a storm.
func BenchmarkExpire(b *testing.B) {
	goOn := func(*benched) {}
	b.Run("memory", func(b *testing.B) { benchmarkExpire(b, rowstoretest.Memory(b), goOn) })
	b.Run("badger", func(b *testing.B) { benchmarkExpire(b, rowstoretest.Badger(b), goOn) })
	b.Run("restarted", func(b *testing.B) { benchmarkExpire(b, rowstoretest.Badger(b), func(s *benched) { s.restart(false) }) })
	b.Run("recalled", func(b *testing.B) { benchmarkExpire(b, rowstoretest.Badger(b), func(s *benched) { s.restart(true) }) })
}

func benchmarkExpire(b *testing.B, disk *rowstoretest.Disk, then func(*benched)) {
	const perEntry = 512
	s := newBenched(b, disk)
	s.apply([]*consensuspb.Entry{s.commands(&logpb.Command{Kind: logpb.Command_LESSOR_CLAIM, Body: encode(&logpb.LessorClaim{Member: 1})})})
	claim := s.index
	var fences []*logpb.LeaseFence
	for n := 0; n < b.N; {
		var commands []*logpb.Command
		for range perEntry {
			n++
			id := int64(n) * 7919 * 1_000_003
			commands = append(commands,
				&logpb.Command{Kind: logpb.Command_LEASE_GRANT, Body: encode(&etcdserverpb.LeaseGrantRequest{ID: id, TTL: 10})},
				&logpb.Command{Kind: logpb.Command_PUT, Body: encode(&etcdserverpb.PutRequest{Key: fmt.Appendf(nil, "key-%08d", n), Lease: id})})
			fences = append(fences, &logpb.LeaseFence{Id: id, GrantIndex: s.index + 1})
		}
		s.apply([]*consensuspb.Entry{s.commands(commands...)})
	}
	then(s)
	rand.New(rand.NewPCG(1, 1)).Shuffle(len(fences), reflect.Swapper(fences))
	var expiries []*consensuspb.Entry
	for some := range slices.Chunk(fences, perEntry) {
		expiries = append(expiries, s.commands(&logpb.Command{Kind: logpb.Command_LEASE_EXPIRE_V2, Body: encode(&logpb.LeaseExpire{Claim: claim, Leases: some})}))
	}
	// Between two commands a member does other things, which leave nothing in the caches.
	other := make([]byte, 16<<20)
	b.ReportAllocs()
	b.ResetTimer()
	var took time.Duration
	for i := range expiries {
		for at := 0; at < len(other); at += 64 {
			other[at]++
		}
		began := time.Now()
		s.apply(expiries[i : i+1])
		took += time.Since(began)
	}
	b.ReportMetric(float64(took)/float64(len(fences)), "ns/op")
	if left := s.machine.View().Keys; left != 0 {
		b.Fatalf("%d keys are left", left)
	}
}

// restart replaces the machine by one that knows only what the row store has. The keyspace stays,
// as if it had been filled since.
func (s *benched) restart(recall bool) {
	checkpoint(s.b, s.machine, s.state.Rows)
	var err error
	if s.machine, err = apply.Load(s.state, s.machine.View()); err != nil {
		s.b.Fatal(err)
	}
	for recall {
		if recall, err = s.machine.Recall(); err != nil {
			s.b.Fatal(err)
		}
	}
}

// BenchmarkSmallTxn applies a transaction of two or three operations to 100 keys, and builds its response.
func BenchmarkSmallTxn(b *testing.B) {
	put := puts("k", 0)
	del := deletes("k", 1)
	for name, ops := range map[string][]*etcdserverpb.RequestOp{
		"puts":         {put(1), put(2)},
		"get":          {put(1), gets(1)},
		"deletes":      {put(1), del(1), del(200)},
		"page":         {put(1), lists("k", 1)(0)},
		"count":        {put(1), counts(0)},
		"range delete": {put(1), shortDeletes(200)},
	} {
		b.Run(name, func(b *testing.B) {
			w := &world{t: b, complete: true, disk: rowstoretest.Memory(b).WithDefaultSizes(), next: make(map[uint64]uint64)}
			w.load()
			w.openSession()
			for i := range 100 {
				w.do(logpb.Command_PUT, put(i).GetRequestPut())
			}
			b.ReportAllocs()
			for b.Loop() {
				_, err := responseOf(w.do(logpb.Command_TXN_V2, &etcdserverpb.TxnRequest{Success: ops})).Build(b.Context())
				must(b, err)
			}
		})
	}
}
