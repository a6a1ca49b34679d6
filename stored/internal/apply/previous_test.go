package apply_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/stored/internal/apply"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

// TestDeferredEventsEqualEagerOnes applies random logs to a machine that has all values in memory, and to one that
// has few. The second one loads its deferred values late: after further writes, checkpoints and purges of earlier
// revisions.
func TestDeferredEventsEqualEagerOnes(t *testing.T) {
	seeds := uint64(24)
	if testing.Short() {
		seeds = 6
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 7))
			log := randomLog(r, 400)
			if seed%2 == 1 {
				useV2InLog(log)
			}
			lengthenValues(t, log, r)
			compareDeferred(t, log, []int{neverSweep, neverSweep, 40 << 10}[seed%3], 5, r)
		})
	}
}

// The random logs rarely have these transactions on keys whose values are not in memory.
func TestTransactionsOnValuesThatAreNotInMemory(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	for key := 'a'; key <= 'j'; key++ {
		w.do(logpb.Command_PUT, &pb.PutRequest{Key: []byte{byte(key)}, Value: bytes.Repeat([]byte{byte(key)}, 5000)})
	}
	for _, text := range []string{
		`success {request_delete_range {key: "a" range_end: "c"}} success {request_put {key: "a"}}`,
		`success {request_put {key: "c" ignore_value: true}} success {request_put {key: "d" ignore_value: true}}`,
		`success {request_put {key: "e"}} success {request_delete_range {key: "e"}}`,
	} {
		w.expectOutcome(nil, text, &logpb.Command{Kind: logpb.Command_TXN_V2, Body: w.body(&pb.TxnRequest{}, text)})
	}
	compareDeferred(t, w.log, neverSweep, 1, rand.New(rand.NewPCG(1, 1)))
}

// compareDeferred applies a log to both machines, in batches of up to entriesMax entries.
func compareDeferred(t *testing.T, log []*consensuspb.Entry, heldMax, entriesMax int, r *rand.Rand) {
	t.Helper()
	eagerState, eager := emptyMachine(t, 0)
	state, deferring := emptyMachine(t, 2<<10)
	eager.HoldAtMost(heldMax)
	deferring.HoldAtMost(heldMax)
	var waiting [][2]*apply.Effects
	deferred := 0
	loadThrough := func(revision int64) {
		for ; len(waiting) > 0 && waiting[0][0].PrevRevision < revision; waiting = waiting[1:] {
			want := waiting[0][0]
			got := waiting[0][1]
			deferred += len(got.Deferred)
			if r.IntN(4) == 0 {
				got.Deferred.ForgetLocations()
			}
			must(t, got.Deferred.Load(state.Rows))
			compareEvents(t, want, got)
		}
	}
	wanted := summary{outcomes: make(map[string]string)}
	found := summary{outcomes: make(map[string]string)}
	for len(log) > 0 {
		response := &consensuspb.DeliverResponse{Epoch: 1, ClusterId: 7, Term: 1, Entries: log[:min(1+r.IntN(entriesMax), len(log))]}
		log = log[len(response.Entries):]
		want, err := eager.Apply(response)
		must(t, err)
		got, err := deferring.Apply(response)
		must(t, err)
		eagerState.Publish(eager.View())
		state.Publish(deferring.View())
		gather(t, want.Outcomes, &wanted)
		gather(t, got.Outcomes, &found)
		waiting = append(waiting, [2]*apply.Effects{want, got})
		if r.IntN(8) == 0 {
			checkpoint(t, deferring, state.Rows)
			loadThrough(state.View().Compact)
			purge(t, state, r)
		}
	}
	loadThrough(state.View().Revision + 1)
	wanted.meta = eager.View().Meta
	found.meta = deferring.View().Meta
	compare(t, "deferred", wanted, found)
	if deferred == 0 {
		t.Error("no previous value was deferred")
	}
}

func compareEvents(t *testing.T, want, got *apply.Effects) {
	t.Helper()
	if len(want.Deferred) > 0 || got.Bytes != want.Bytes || (got.Omitted == nil) != (want.Omitted == nil) || len(got.Revisions) != len(want.Revisions) {
		t.Fatalf("after revision %d the effects are %+v, want %+v", want.PrevRevision, got, want)
	}
	for i, revision := range want.Revisions {
		if !bytes.Equal(encode(got.Revisions[i]), encode(revision)) {
			t.Fatalf("got %.300v, want %.300v", got.Revisions[i], revision)
		}
	}
}

// emptyMachine returns a machine with a complete keyspace. Without a value cache, the keyspace holds all values.
func emptyMachine(t *testing.T, valueCacheBytes int64) (*mvcc.State, *apply.Machine) {
	t.Helper()
	disk := rowstoretest.Memory(t)
	disk.Config.SegmentBytes = 128 << 10
	rows := disk.Open(t)
	view, err := mvcc.LoadView(rows)
	must(t, err)
	ks := keyspace.New(keyspace.Config{ValueCacheBytes: valueCacheBytes})
	ks.Begin().Commit(view.Revision)
	ks.Filled(0)
	state := mvcc.New(ks, rows, view)
	m, err := apply.Load(state, view)
	must(t, err)
	return state, m
}

// lengthenValues gives the puts of a log values of many sizes. Some exceed a block of a segment.
func lengthenValues(t *testing.T, log []*consensuspb.Entry, r *rand.Rand) {
	t.Helper()
	lengthen := func(p *pb.PutRequest) {
		if p != nil {
			p.Value = bytes.Repeat(p.Value, r.IntN([]int{2, 100, 1000, 3000}[r.IntN(4)]))
		}
	}
	var inTxn func(*pb.TxnRequest)
	inTxn = func(txn *pb.TxnRequest) {
		for _, op := range slices.Concat(txn.GetSuccess(), txn.GetFailure()) {
			lengthen(op.GetRequestPut())
			inTxn(op.GetRequestTxn())
		}
	}
	for _, e := range log {
		var b logpb.Batch
		if proto.Unmarshal(e.Payload, &b) != nil {
			continue
		}
		for _, c := range b.Commands {
			var put pb.PutRequest
			var txn pb.TxnRequest
			switch {
			case c.Kind == logpb.Command_PUT && proto.Unmarshal(c.Body, &put) == nil:
				lengthen(&put)
				c.Body = encode(&put)
			case (c.Kind == logpb.Command_TXN || c.Kind == logpb.Command_TXN_V2) && proto.Unmarshal(c.Body, &txn) == nil:
				inTxn(&txn)
				c.Body = encode(&txn)
			}
		}
		e.Payload = encode(&b)
	}
}
