package apply_test

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/fnv"
	"math"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/version"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

// TestReplayIsDeterministic applies random logs: in one go, and in random
// batches with power cuts, restarts, purges and rebuilds of the index between them, on every
// engine, with and without a filled keyspace. The states and outcomes must be the same.
func TestReplayIsDeterministic(t *testing.T) {
	seeds := uint64(40)
	if testing.Short() {
		seeds = 8
	}
	for seed := range seeds {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			log := randomLog(rand.New(rand.NewPCG(seed, 1)), 300)
			if seed%8 >= 4 {
				useV2InLog(log)
			}
			want := replay(t, log, rowstoretest.Memory(t), false, rand.New(rand.NewPCG(seed, 2)))
			compare(t, "memory with power cuts", want, replay(t, log, rowstoretest.Memory(t), true, rand.New(rand.NewPCG(seed, 3))))
			compare(t, "pebble with power cuts", want, replay(t, log, rowstoretest.Pebble(t), true, rand.New(rand.NewPCG(seed, 5))))
			if seed%4 == 0 {
				compare(t, "badger with restarts", want, replay(t, log, rowstoretest.Badger(t), true, rand.New(rand.NewPCG(seed, 4))))
			}
		})
	}
}

// TestHashIsThatOfEarlierBuilds: stores compare their hashes while they are upgraded one after
// another, and fence the one that differs. If randomLog changes, take the number from the commit before.
func TestHashIsThatOfEarlierBuilds(t *testing.T) {
	const want = 0x848c075df9849ccc
	r := rand.New(rand.NewPCG(1, 1))
	if got := replay(t, randomLog(r, 3000), rowstoretest.Memory(t), false, r).meta.Hash; got != want {
		t.Errorf("hash %#x, want %#x", got, uint64(want))
	}
}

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

// replay applies a log in random batches. With faults it also crashes, purges and rebuilds at random.
func replay(t *testing.T, log []*consensuspb.Entry, disk *rowstoretest.Disk, faults bool, r *rand.Rand) summary {
	sum := summary{outcomes: make(map[string]string)}
	for {
		rows := disk.Open(t)
		if life(t, log, rows, faults, r, &sum) {
			sum.rows, sum.meta = digest(t, rows)
			break
		}
		if disk.Crash(r.IntN(101), r); r.IntN(3) == 0 {
			disk.DropIndex(t)
		}
	}
	if faults {
		disk.DropIndex(t)
		if rebuilt, _ := digest(t, disk.Open(t)); rebuilt != sum.rows {
			t.Error("rows differ after a rebuild of the index")
		}
	}
	disk.Close(t)
	return sum
}

// life runs one store until the log's end, or a crash.
func life(t *testing.T, log []*consensuspb.Entry, rows *rowstore.Store, faults bool, r *rand.Rand, sum *summary) (done bool) {
	state, m := load(t, rows, r.IntN(2) == 0)
	if r.IntN(2) == 0 {
		m.KnowFewLeases()
	}
	sweeps := faults && r.IntN(2) == 0
	if sweeps {
		m.HoldAtMost(r.IntN(3) * r.IntN(4000)) // all or some deletes are sweeps
	}
	var pending []outcome.Effect // their responses are built after more was applied
	respond := func() {
		gather(t, pending, sum)
		pending = nil
	}
	defer respond()
	var steps []func() error // what is left of the running checkpoint
	advance := func(n int) {
		for ; n > 0 && len(steps) > 0; n, steps = n-1, steps[1:] {
			must(t, steps[0]())
		}
	}
	for at := int(state.View().Log.Index); at < len(log); {
		if faults && r.IntN(12) == 0 {
			return false
		}
		if r.IntN(3) == 0 {
			_, err := m.Recall()
			must(t, err)
		}
		if sweeps {
			advance(len(steps)) // a spill would wait for the checkpoint
		}
		n := min(1+r.IntN(40), len(log)-at)
		m.Quiet = faults && r.IntN(2) == 0
		effects, err := m.Apply(&consensuspb.DeliverResponse{Epoch: 1, ClusterId: 7, Term: 1, Entries: log[at : at+n]})
		must(t, err)
		at += n
		state.Publish(m.View())
		pending = append(pending, effects.Outcomes...)
		if advance(r.IntN(3)); len(steps) == 0 && r.IntN(2) == 0 {
			c := beginCheckpoint(t, m, rows)
			steps = []func() error{c.Sync, c.Finish}
		}
		if advance(r.IntN(3)); r.IntN(2) == 0 {
			if respond(); faults {
				purge(t, state, r)
			}
		}
	}
	advance(len(steps))
	checkpoint(t, m, rows)
	return true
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
func digest(t *testing.T, e *rowstore.Store) (uint64, row.Meta) {
	view, err := mvcc.LoadView(e)
	must(t, err)
	checkAttachments(t, e, view.Stamp)
	h := fnv.New64a()
	rows := func(lower, upper []byte, at engine.Stamp) (first engine.Stamp) {
		it := e.Iterate(engine.IterOptions{Lower: lower, Upper: upper, At: at})
		defer it.Close()
		for it.Next() {
			if r := it.Row(); len(r.Value) > 0 {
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
	// Those of sessions are written with each checkpoint.
	it := e.Iterate(engine.IterOptions{Lower: []byte{row.PrefixSession}, Upper: []byte{row.PrefixSession + 1}, At: view.Stamp})
	defer it.Close()
	for it.Next() {
		if r := it.Row(); len(r.Value) > 0 {
			fmt.Fprintf(h, "%x=%x\n", r.Key, r.Value)
		}
	}
	must(t, it.Err())
	return h.Sum64(), view.Meta
}

// checkAttachments fails the test if an attachment has outlived its lease.
func checkAttachments(t *testing.T, rows *rowstore.Store, at engine.Stamp) {
	owners := mvcc.NewOwners(rows, at)
	defer owners.Close()
	it := rows.Iterate(engine.IterOptions{Lower: []byte{row.PrefixAttachment}, Upper: []byte{row.PrefixAttachment + 1}, At: at})
	defer it.Close()
	for it.Next() {
		if alive, err := owners.Alive(it.Row()); err != nil || !alive && len(it.Row().Value) > 0 {
			t.Errorf("attachment %q has no lease: %v", it.Row().Key, err)
		}
	}
	must(t, it.Err())
}

// purge removes the compacted versions from the index and perhaps from the segments, if a checkpoint
// covers the compaction.
func purge(t *testing.T, state *mvcc.State, r *rand.Rand) {
	view, proceed := state.View(), func() error { return nil }
	if view.Compact <= mvcc.FirstRevision || engine.Stamp(view.CompactStamp) > state.Rows.Synced().Stamp {
		return
	}
	floor, err := state.StampOf(view.Compact)
	must(t, err)
	state.Purging(view.Compact)
	_, err = state.Rows.Purge(floor, proceed)
	must(t, err)
	if r.IntN(3) > 0 {
		must(t, state.Rows.Seal())
		must(t, state.Rows.Collect(view.Compact, func() int64 { return math.MaxInt64 }, proceed))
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
	w.checkpoint()
	v := w.machine.View()
	it := w.rows.Iterate(engine.IterOptions{Lower: row.HistoryKey(v.Revision), Upper: row.HistoryKey(v.Revision + 1), At: v.Stamp})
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

// TestSessionsAreBounded: the one that was quiet for the longest time goes.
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
