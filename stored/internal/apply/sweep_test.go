package apply_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/stored/internal/apply"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

// neverSweep is a limit that no test reaches.
const neverSweep = 1 << 30

// openWorld returns a world with session 1, whose machine holds at most heldMax bytes.
func openWorld(t *testing.T, complete bool, heldMax int) *world {
	w := newWorld(t, complete)
	w.machine.HoldAtMost(heldMax)
	w.openSession()
	return w
}

func (w *world) openSession() {
	w.append(&logpb.Batch{Commands: []*logpb.Command{{Kind: logpb.Command_SESSION_OPEN, Body: encode(&logpb.SessionOpen{Nonce: []byte("n")})}}})
	w.apply()
}

// summarize returns the outcomes and the rows of a world. It also compares the keyspace with the rows.
func (w *world) summarize(t *testing.T, outcomes []outcome.Effect) summary {
	sum := summary{outcomes: make(map[string]string)}
	gather(t, outcomes, &sum)
	w.checkpoint()
	sum.rows, sum.meta = digest(t, w.rows)
	stored, _ := load(t, w.rows, false)
	all := &etcdserverpb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}
	got, err := kv.Range(w.state.At(0), all, kv.Limits{})
	must(t, err)
	want, err := kv.Range(stored.At(0), all, kv.Limits{})
	must(t, err)
	if string(got.AppendBody(nil)) != string(want.AppendBody(nil)) {
		t.Errorf("the keyspace has %d keys and the rows have %d, or they differ", got.Count, want.Count)
	}
	return sum
}

func TestTransactionsAreTheSameWithSweeps(t *testing.T) {
	run := func(complete bool, heldMax int) summary {
		r := rand.New(rand.NewPCG(7, 7))
		w := openWorld(t, complete, heldMax)
		var outcomes []outcome.Effect
		for range 150 {
			for range 8 {
				w.do(logpb.Command_PUT, &etcdserverpb.PutRequest{Key: randomKey(r), Value: fmt.Append(nil, r.Int())})
			}
			txn := &etcdserverpb.TxnRequest{}
			for range 1 + r.IntN(7) {
				op := randomOp(r, 0)
				if r.IntN(3) == 0 { // ranges that overlap, and ranges without an end
					d := &etcdserverpb.DeleteRangeRequest{Key: randomKey(r), RangeEnd: randomKey(r), PrevKv: r.IntN(2) == 0}
					if r.IntN(8) == 0 {
						d.RangeEnd = []byte{0}
					}
					op.Request = &etcdserverpb.RequestOp_RequestDeleteRange{RequestDeleteRange: d}
				}
				txn.Success = append(txn.Success, op)
			}
			outcomes = append(outcomes, w.do(logpb.Command_TXN, txn).Outcomes...)
		}
		return w.summarize(t, outcomes)
	}
	want := run(true, neverSweep)
	compare(t, "only sweeps", want, run(true, 0))
	compare(t, "some sweeps", want, run(true, 2000))
	compare(t, "some sweeps without a keyspace", want, run(false, 2000))
}

// TestLargeDeletesAreTheSameWithSweeps deletes more keys than a history row and the write buffer hold.
func TestLargeDeletesAreTheSameWithSweeps(t *testing.T) {
	if testing.Short() {
		t.Skip("deletes many keys")
	}
	const keys, large = row.HistoryChangesMax + 500, 2 // lease 2 has most keys
	everything := &etcdserverpb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, PrevKv: true}
	expire := &logpb.LeaseExpire{Leases: []*logpb.LeaseFence{{Id: 1, GrantIndex: 2}, {Id: 2, GrantIndex: 3}, {Id: 3, GrantIndex: 4}}}
	for _, c := range []struct {
		kind      logpb.Command_Kind
		request   proto.Message
		revisions int
	}{
		{logpb.Command_DELETE_RANGE, everything, 1},
		{logpb.Command_LEASE_REVOKE, &etcdserverpb.LeaseRevokeRequest{ID: large}, 1},
		{logpb.Command_LEASE_EXPIRE, expire, 2},
		{logpb.Command_LEASE_EXPIRE_V2, expire, 3},
	} {
		t.Run(c.kind.String(), func(t *testing.T) {
			run := func(complete bool, heldMax int) (summary, *apply.Effects, int64) {
				w := openWorld(t, complete, heldMax)
				for id := range int64(3) {
					w.do(logpb.Command_LEASE_GRANT, &etcdserverpb.LeaseGrantRequest{ID: id + 1, TTL: 5})
				}
				txn := &etcdserverpb.TxnRequest{}
				for i := range keys {
					put := &etcdserverpb.PutRequest{Key: fmt.Appendf(nil, "%06d", i), Value: make([]byte, 250), Lease: large}
					if i%100 < 3 {
						put.Lease = int64(i%100) + 1
					}
					txn.Success = append(txn.Success, &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestPut{RequestPut: put}})
				}
				w.do(logpb.Command_TXN, txn)
				w.checkpoint()
				effects := w.do(c.kind, c.request)
				buffered := w.rows.Stats().BufferedRows
				return w.summarize(t, effects.Outcomes), effects, buffered
			}
			want, whole, _ := run(true, neverSweep)
			withoutValues, _, _ := run(true, 100<<10)
			compare(t, "with sweeps over the keyspace", want, withoutValues)
			got, swept, buffered := run(false, 100<<10)
			compare(t, "with sweeps", want, got)
			if whole.Omitted != nil || len(whole.Revisions) != c.revisions || whole.Deletes < row.HistoryChangesMax {
				t.Errorf("without sweeps: omitted %t, %d revisions, %d deletes", whole.Omitted != nil, len(whole.Revisions), whole.Deletes)
			}
			summary := swept.Omitted.Summary()
			for _, r := range whole.Revisions {
				for _, e := range r.Events {
					if !bus.MayHold(summary, e.Key, fmt.Appendf(nil, "%s\x00", e.Key)) {
						t.Fatalf("the summary lacks the key %s", e.Key)
					}
				}
			}
			if len(swept.Revisions) > 0 || swept.RevisionCount != c.revisions || swept.Deletes != whole.Deletes {
				t.Errorf("with sweeps: omitted %t, %d of %d revisions, %d deletes", swept.Omitted != nil, len(swept.Revisions), swept.RevisionCount, swept.Deletes)
			}
			if buffered > keys/10 {
				t.Errorf("the write buffer holds %d rows", buffered)
			}
		})
	}
}

// TestSmallCommandsShareTheMemoryLimit applies many small commands that replace large values, as a replay does.
func TestSmallCommandsShareTheMemoryLimit(t *testing.T) {
	const heldMax, valueBytes, keys = 100 << 10, 10 << 10, 40
	w := openWorld(t, false, heldMax)
	batch := &logpb.Batch{Session: 1, FirstSeq: keys + 1}
	for i := range keys {
		key := fmt.Append(nil, i)
		w.do(logpb.Command_PUT, &etcdserverpb.PutRequest{Key: key, Value: make([]byte, valueBytes)})
		c := &logpb.Command{Kind: logpb.Command_PUT, Body: encode(&etcdserverpb.PutRequest{Key: key})}
		if i%2 == 0 {
			c = &logpb.Command{Kind: logpb.Command_DELETE_RANGE, Body: encode(&etcdserverpb.DeleteRangeRequest{Key: key, PrevKv: true})}
		}
		batch.Commands = append(batch.Commands, c)
	}
	w.append(batch)
	effects, held := w.apply(), 0
	for _, e := range effects.Outcomes {
		held += len(e.Outcome.Body)
	}
	if effects.Omitted == nil || len(effects.Revisions) > 0 || held > heldMax {
		t.Errorf("omitted %t, %d revisions, and %d bytes of responses", effects.Omitted != nil, len(effects.Revisions), held)
	}
	if sum := w.summarize(t, effects.Outcomes); sum.meta.Keys != keys/2 || sum.meta.LiveBytes > valueBytes {
		t.Errorf("%d keys of %d bytes are left", sum.meta.Keys, sum.meta.LiveBytes)
	}
}

func TestPreviousValuesBeyondTheResponseLimitAreNotRead(t *testing.T) {
	const valueBytes = 1 << 20
	w := &world{t: t, disk: rowstoretest.Badger(t).WithDefaultSizes(), next: make(map[uint64]uint64)}
	w.load()
	w.openSession()
	for i := range outcome.BodyBytesMax / valueBytes {
		w.do(logpb.Command_PUT, &etcdserverpb.PutRequest{Key: fmt.Append(nil, i), Value: make([]byte, valueBytes)})
	}
	outcomes := w.do(logpb.Command_DELETE_RANGE, &etcdserverpb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, PrevKv: true}).Outcomes
	w.disk.Close(t) // a read would fail with another error
	response := outcomes[len(outcomes)-1].Outcome.Lazy
	if _, err := response.Build(context.Background()); !errors.Is(err, errs.ErrOutcomeTooLarge) || response.Bytes() <= outcome.BodyBytesMax {
		t.Errorf("a response of %d bytes: %v", response.Bytes(), err)
	}
	if keys := w.machine.View().Keys; keys != 0 {
		t.Errorf("%d keys are left", keys)
	}
}
