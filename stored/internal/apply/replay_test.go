package apply_test

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/services/version"
	"github.com/quartet-kv/quartet/stored/internal/apply"
	"github.com/quartet-kv/quartet/stored/internal/compact"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/badger"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
	"github.com/quartet-kv/quartet/stored/internal/engine/pebble"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// TestReplayIsDeterministic applies random logs: in one go, and in random
// batches with power cuts and restarts between them, on every engine, with and
// without a filled keyspace. The states and outcomes must be the same.
func TestReplayIsDeterministic(t *testing.T) {
	seeds := uint64(40)
	if testing.Short() {
		seeds = 8
	}
	for seed := range seeds {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			log := randomLog(rand.New(rand.NewPCG(seed, 1)), 300)
			want := replay(t, log, &straight{disk: memory.NewDisk()}, rand.New(rand.NewPCG(seed, 2)))
			compare(t, "memory with power cuts", want, replay(t, log, &cut{disk: memory.NewDisk()}, rand.New(rand.NewPCG(seed, 3))))
			compare(t, "pebble with power cuts", want, replay(t, log, &cutFiles{fs: vfs.NewCrashableMem()}, rand.New(rand.NewPCG(seed, 5))))
			if seed%4 == 0 {
				compare(t, "badger with restarts", want, replay(t, log, &files{dir: t.TempDir()}, rand.New(rand.NewPCG(seed, 4))))
			}
		})
	}
}

// TestHashIsThatOfEarlierBuilds: stores compare their hashes while they are upgraded one after
// another, and fence the one that differs. If randomLog changes, take the number from the commit before.
func TestHashIsThatOfEarlierBuilds(t *testing.T) {
	const want = 0x848c075df9849ccc
	r := rand.New(rand.NewPCG(1, 1))
	if got := replay(t, randomLog(r, 3000), &straight{disk: memory.NewDisk()}, r).meta.Hash; got != want {
		t.Errorf("hash %#x, want %#x", got, uint64(want))
	}
}

// storage is a store's engine from one life to the next.
type storage interface {
	open(t testing.TB) engine.Engine
	// crash ends the life of e.
	crash(t testing.TB, e engine.Engine, r *rand.Rand)
	crashes() bool
}

type straight struct{ disk *memory.Disk }

func (s *straight) open(t testing.TB) engine.Engine             { return mustOpen(t, s.disk) }
func (s *straight) crash(testing.TB, engine.Engine, *rand.Rand) {}
func (s *straight) crashes() bool                               { return false }
func mustOpen(t testing.TB, d *memory.Disk) engine.Engine {
	e, err := d.Open()
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// cut loses a random part of what was not synced.
type cut struct{ disk *memory.Disk }

func (s *cut) open(t testing.TB) engine.Engine { return mustOpen(t, s.disk) }
func (s *cut) crash(_ testing.TB, _ engine.Engine, r *rand.Rand) {
	s.disk.PowerCut(func(engine.Row) bool { return r.IntN(2) == 0 })
}
func (s *cut) crashes() bool { return true }

// files loses nothing of what was committed, but knows only what was synced.
type files struct{ dir string }

func (s *files) open(t testing.TB) engine.Engine {
	e, err := badger.Open(s.dir, badger.SmallConfig(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return e
}
func (s *files) crash(t testing.TB, e engine.Engine, _ *rand.Rand) {
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
}
func (s *files) crashes() bool { return true }

// cutFiles are files that lose a random part of what was not synced.
type cutFiles struct{ fs *vfs.MemFS }

func (s *cutFiles) open(t testing.TB) engine.Engine {
	c := pebble.SmallConfig()
	c.FS = s.fs
	e, err := pebble.Open("store", c, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func (s *cutFiles) crash(t testing.TB, e engine.Engine, r *rand.Rand) {
	after := s.fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: r.IntN(101), RNG: r})
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
	s.fs = after
}
func (s *cutFiles) crashes() bool { return true }

// summary is what must not depend on how the log was applied.
type summary struct {
	outcomes map[string]string // by session and number
	rows     uint64            // hash of all rows at every revision
	meta     row.Meta
}

func compare(t *testing.T, name string, want, got summary) {
	t.Helper()
	if !reflect.DeepEqual(want.meta, got.meta) {
		t.Errorf("%s: meta %+v, want %+v", name, got.meta, want.meta)
	}
	if want.rows != got.rows {
		t.Errorf("%s: rows differ", name)
	}
	for k, w := range want.outcomes {
		if g := got.outcomes[k]; g != w {
			t.Errorf("%s: outcome %s is\n%s, want\n%s", name, k, readable(g), readable(w))
		}
	}
}

// readable shows a transaction's response, which is what differs if anything.
func readable(outcome string) string {
	at := strings.LastIndexByte(outcome, ' ')
	body, _ := hex.DecodeString(outcome[at+1:])
	var m etcdserverpb.TxnResponse
	if proto.Unmarshal(body, &m) != nil {
		return outcome
	}
	return outcome[:at+1] + plain(&m)
}

// replay applies a log in random batches, crashing at random if the storage can.
func replay(t *testing.T, log []*consensuspb.Entry, s storage, r *rand.Rand) summary {
	sum := summary{outcomes: make(map[string]string)}
	var e engine.Engine
	for done := false; !done; {
		e = s.open(t)
		done = life(t, log, e, s.crashes(), r, &sum)
		if !done {
			s.crash(t, e, r)
		}
	}
	sum.rows, sum.meta = digest(t, e)
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
	return sum
}

// life runs one store until the log's end, or a crash.
func life(t *testing.T, log []*consensuspb.Entry, e engine.Engine, crashes bool, r *rand.Rand, sum *summary) (done bool) {
	view, err := apply.LoadView(e)
	if err != nil {
		t.Fatal(err)
	}
	ks := keyspace.New(keyspace.Config{})
	ks.Begin().Commit(view.Revision)
	state := mvcc.New(ks, e, view)
	m, err := apply.Load(state, view)
	if err != nil {
		t.Fatal(err)
	}
	if r.IntN(2) == 0 {
		fill(t, ks, e, view.Stamp)
	}
	if r.IntN(2) == 0 {
		m.KnowFewLeases()
	}
	var pending, due []outcome.Effect
	var taken *apply.Batch // which the engine is about to have while more is applied
	committed := func() {
		if taken == nil {
			return
		}
		m.Committed(taken)
		state.Commit(taken.Position, taken.Revision)
		gather(t, due, sum)
		taken, due = nil, nil
	}
	for at := int(view.Log.Index); at < len(log); {
		if crashes && r.IntN(12) == 0 {
			committed() // it may be synced, and is then not applied again
			return false
		}
		if r.IntN(3) == 0 {
			if _, err := m.Recall(); err != nil {
				t.Fatal(err)
			}
		}
		n := min(1+r.IntN(40), len(log)-at)
		effects, err := m.Apply(&consensuspb.DeliverResponse{Epoch: 1, ClusterId: 7, Term: 1, Entries: log[at : at+n]})
		if err != nil {
			t.Fatal(err)
		}
		at += n
		state.Publish(m.View())
		pending = append(pending, effects.Outcomes...)
		last := at == len(log)
		if last || r.IntN(2) == 0 {
			committed()
		}
		if last || taken == nil && r.IntN(2) == 0 {
			taken, due, pending = m.Take(), pending, nil
			if err := e.Commit(taken.Position, taken.Rows); err != nil {
				t.Fatal(err)
			}
		}
		if last || r.IntN(2) == 0 {
			committed()
		}
		if r.IntN(4) == 0 {
			if _, err := e.Sync(); err != nil {
				t.Fatal(err)
			}
			if crashes && r.IntN(2) == 0 {
				purge(t, state, e)
			}
		}
	}
	return true
}

func fill(t *testing.T, ks *keyspace.Keyspace, e engine.Engine, at engine.Stamp) {
	err := mvcc.EngineAscend(e, nil, nil, at, func(it *keyspace.Item) bool { return ks.Fill([]keyspace.Item{*it}, 0) })
	if err != nil {
		t.Fatal(err)
	}
	ks.Filled(0)
}

// gather notes how commands ended; one that ends twice must end the same.
func gather(t *testing.T, effects []outcome.Effect, sum *summary) {
	for i := range effects {
		o := &effects[i].Outcome
		if effects[i].Kind != outcome.Decided {
			continue
		}
		body := o.Body
		if o.Lazy != nil {
			var err error
			if body, err = o.Lazy.Build(context.Background()); err != nil {
				t.Fatal(err)
			}
		}
		key := fmt.Sprintf("%d/%d", effects[i].Session, o.Seq)
		value := fmt.Sprintf("%d %d %s %x", o.Revision, o.Index, o.Error, body)
		if before, ok := sum.outcomes[key]; ok && before != value {
			t.Errorf("outcome %s is %q, and was %q", key, value, before)
		}
		sum.outcomes[key] = value
	}
}

// digest hashes the keys at every revision that may be read, and all else. What was deleted
// may or may not have a row.
func digest(t *testing.T, e engine.Engine) (uint64, row.Meta) {
	if _, err := e.Sync(); err != nil {
		t.Fatal(err)
	}
	view, err := apply.LoadView(e)
	if err != nil {
		t.Fatal(err)
	}
	h := fnv.New64a()
	owners := mvcc.NewOwners(e, view.Stamp)
	defer owners.Close()
	counts := func(r engine.Row) bool {
		if r.Key[0] != row.PrefixAttachment {
			return true
		}
		owner, err := owners.Of(r)
		if err != nil {
			t.Fatal(err)
		}
		return owner == mvcc.OwnerAlive
	}
	rows := func(lower, upper []byte, at engine.Stamp) (first engine.Stamp) {
		it := e.Iterate(engine.IterOptions{Lower: lower, Upper: upper, At: at})
		defer it.Close()
		for it.Next() {
			if r := it.Row(); len(r.Value) > 0 && counts(r) {
				fmt.Fprintf(h, "%x=%x@%d\n", r.Key, r.Value, r.Stamp)
				if first == 0 {
					first = r.Stamp
				}
			}
		}
		if err := it.Err(); err != nil {
			t.Fatal(err)
		}
		return first
	}
	readable := rows(row.HistoryKey(max(0, view.Compact)), []byte{row.PrefixHistory + 1}, view.Stamp)
	for stamp := readable; stamp < view.Stamp; stamp += 7 {
		rows([]byte{row.PrefixKey}, []byte{row.PrefixKey + 1}, stamp)
	}
	for _, prefix := range []byte{row.PrefixKey, row.PrefixLease, row.PrefixAttachment, row.PrefixAuth, row.PrefixGateway} {
		rows([]byte{prefix}, []byte{prefix + 1}, view.Stamp)
	}
	// Those of sessions are written with each batch, at its end.
	it := e.Iterate(engine.IterOptions{Lower: []byte{row.PrefixSession}, Upper: []byte{row.PrefixSession + 1}, At: view.Stamp})
	defer it.Close()
	for it.Next() {
		if r := it.Row(); len(r.Value) > 0 {
			fmt.Fprintf(h, "%x=%x\n", r.Key, r.Value)
		}
	}
	return h.Sum64(), view.Meta
}

// purge gives up, as a store does in the background, what was compacted and is synced.
func purge(t *testing.T, state *mvcc.State, e engine.Engine) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	view := state.View()
	if view.Compact < 0 || engine.Stamp(view.CompactStamp) > e.Synced().Stamp || view.Stamp > state.Committed().Stamp {
		return
	}
	c := compact.New(state,
		func(context.Context, engine.Stamp) error { return nil },
		func(_ context.Context, begin func()) error { begin(); return nil },
		func() {}, slog.New(slog.DiscardHandler), prometheus.NewCounter(prometheus.CounterOpts{Name: "purged"}))
	done := make(chan error, 1)
	go func() { done <- c.Run(ctx) }()
	if err := c.Wait(ctx, view.Compact); err != nil {
		t.Error(err)
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// TestLargeRevisionHasSeveralHistoryRows: no row grows with what one command
// changes.
func TestLargeRevisionHasSeveralHistoryRows(t *testing.T) {
	w := newWorld(t, true)
	w.append(&logpb.Batch{Commands: []*logpb.Command{{Kind: logpb.Command_SESSION_OPEN, Body: encode(&logpb.SessionOpen{Nonce: []byte("n")})}}})
	w.apply()
	const keys = 2*row.HistoryChangesMax + 10
	for i := range keys {
		w.do(logpb.Command_PUT, &etcdserverpb.PutRequest{Key: fmt.Appendf(nil, "%06d", i)})
	}
	w.do(logpb.Command_DELETE_RANGE, &etcdserverpb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
	w.commit()
	v := w.machine.View()
	it := w.engine.Iterate(engine.IterOptions{Lower: row.HistoryKey(v.Revision), Upper: row.HistoryKey(v.Revision + 1), At: v.Stamp})
	defer it.Close()
	rows, deleted := 0, 0
	for ; it.Next(); rows++ {
		h, err := row.DecodeHistory(it.Row().Value)
		if err != nil {
			t.Fatal(err)
		}
		deleted += len(h.Changes)
	}
	if rows != 3 || deleted != keys || v.Keys != 0 || v.LiveBytes != 0 {
		t.Errorf("%d history rows name %d keys of %d; %d keys and %d bytes are left", rows, deleted, keys, v.Keys, v.LiveBytes)
	}
}

// TestSessionsAreBounded: the one that was quiet for the longest time goes.
// TestExpiryIsBounded: leases with large values that end together take more than one revision,
// whose watchers are told what was there before.
func TestExpiryIsBounded(t *testing.T) {
	w := newWorld(t, true)
	w.append(&logpb.Batch{Commands: []*logpb.Command{{Kind: logpb.Command_SESSION_OPEN, Body: encode(&logpb.SessionOpen{Nonce: []byte("n")})}}})
	w.do(logpb.Command_LESSOR_CLAIM, &logpb.LessorClaim{Member: 1})
	expire := &logpb.LeaseExpire{Claim: uint64(len(w.log))}
	for id := range int64(5) {
		w.do(logpb.Command_LEASE_GRANT, &etcdserverpb.LeaseGrantRequest{ID: id + 1, TTL: 1})
		expire.Leases = append(expire.Leases, &logpb.LeaseFence{Id: id + 1, GrantIndex: uint64(len(w.log))})
		w.do(logpb.Command_PUT, &etcdserverpb.PutRequest{Key: fmt.Append(nil, id), Value: make([]byte, 600<<10), Lease: id + 1})
	}
	before := w.machine.View()
	w.do(logpb.Command_LEASE_EXPIRE, expire)
	after := w.machine.View()
	if got := after.Revision - before.Revision; got != 3 || after.Keys != 0 || after.Stamp < before.Stamp+3 {
		t.Errorf("%d revisions at %d stamps leave %d keys; want 3 that leave none", got, after.Stamp-before.Stamp, after.Keys)
	}
}

func TestSessionsAreBounded(t *testing.T) {
	w := newWorld(t, true)
	open := func(i int) {
		w.append(&logpb.Batch{Commands: []*logpb.Command{{Kind: logpb.Command_SESSION_OPEN, Body: encode(&logpb.SessionOpen{Nonce: fmt.Appendf(nil, "%d", i)})}}})
	}
	for i := range 1024 {
		open(i)
	}
	w.apply()
	w.do(logpb.Command_PUT, &etcdserverpb.PutRequest{Key: []byte("k")}) // session 1 is not quiet
	open(1024)
	effects := w.apply()
	if e := effects.Outcomes; len(e) != 2 || e[0].Kind != outcome.Closed || e[0].Session != 2 || e[1].Kind != outcome.Opened {
		t.Errorf("opening one too many: %+v", e)
	}
}

// TestEntryOfALaterProtocolStopsTheStore: an older store would make another state of it.
func TestEntryOfALaterProtocolStopsTheStore(t *testing.T) {
	w := newWorld(t, true)
	w.append(&logpb.Batch{Session: 1, FirstSeq: 1, Needs: version.Protocol() + 1, Commands: []*logpb.Command{{Kind: logpb.Command_PUT}}})
	_, err := w.machine.Apply(&consensuspb.DeliverResponse{Epoch: 1, ClusterId: 7, Term: 1, Entries: w.log})
	if !errors.Is(err, errs.ErrTooOld) {
		t.Errorf("applied what it cannot know: %v", err)
	}
}

// TestHashTellsAllStateApart: a store that differs in anything is found at the next
// revision.
func TestHashTellsAllStateApart(t *testing.T) {
	user := func(name string) *logpb.AuthChange {
		return &logpb.AuthChange{Request: encode(&etcdserverpb.InternalRaftRequest{AuthUserAdd: &etcdserverpb.AuthUserAddRequest{Name: name}})}
	}
	alarm := &etcdserverpb.AlarmRequest{Action: etcdserverpb.AlarmRequest_ACTIVATE, MemberID: 1, Alarm: etcdserverpb.AlarmType_CORRUPT}
	seen := make(map[uint64]string)
	for name, differ := range map[string]func(w *world){
		"lease":        func(w *world) { w.do(logpb.Command_LEASE_GRANT, &etcdserverpb.LeaseGrantRequest{ID: 1, TTL: 5}) },
		"lease's time": func(w *world) { w.do(logpb.Command_LEASE_GRANT, &etcdserverpb.LeaseGrantRequest{ID: 1, TTL: 6}) },
		"user":         func(w *world) { w.do(logpb.Command_AUTH, user("a")) },
		"another user": func(w *world) { w.do(logpb.Command_AUTH, user("b")) },
		"alarm":        func(w *world) { w.do(logpb.Command_ALARM, alarm) },
		"session's count": func(w *world) {
			w.do(logpb.Command_DELETE_RANGE, &etcdserverpb.DeleteRangeRequest{Key: []byte("none")})
		},
		"nothing": func(*world) {},
	} {
		w := newWorld(t, true)
		w.append(&logpb.Batch{Commands: []*logpb.Command{{Kind: logpb.Command_SESSION_OPEN, Body: encode(&logpb.SessionOpen{Nonce: []byte("n")})}}})
		w.apply()
		differ(w)
		w.do(logpb.Command_PUT, &etcdserverpb.PutRequest{Key: []byte("k")})
		hash := w.machine.View().Hash
		if other, ok := seen[hash]; ok {
			t.Errorf("%s and %s have the same hash", name, other)
		}
		seen[hash] = name
	}
}
