package apply_test

import (
	"fmt"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/stored/internal/apply"
)

// modelTxn runs the operations of a transaction one after the other on a copy of the model's keys.
type modelTxn struct {
	*model
	v2   bool
	keys map[string]*mvccpb.KeyValue
	// changed has a key for each put and delete, in order.
	changed []string
	refused bool
}

func (m *modelTxn) run(ops []*pb.RequestOp) *pb.TxnResponse {
	response := &pb.TxnResponse{Succeeded: true}
	for _, op := range ops {
		header := &pb.ResponseHeader{}
		result := &pb.ResponseOp{}
		switch r := op.Request.(type) {
		case *pb.RequestOp_RequestRange:
			seen := &model{revisions: append(slices.Clip(m.revisions), m.keys)}
			ranged := seen.answer(r.RequestRange)
			ranged.Header = header
			result.Response = &pb.ResponseOp_ResponseRange{ResponseRange: ranged}
		case *pb.RequestOp_RequestPut:
			result.Response = &pb.ResponseOp_ResponsePut{ResponsePut: &pb.PutResponse{Header: header, PrevKv: m.put(r.RequestPut)}}
		case *pb.RequestOp_RequestDeleteRange:
			deleted := m.delete(r.RequestDeleteRange)
			deleted.Header = header
			result.Response = &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: deleted}
		case *pb.RequestOp_RequestTxn:
			nested := m.run(r.RequestTxn.Success)
			nested.Header = &pb.ResponseHeader{}
			result.Response = &pb.ResponseOp_ResponseTxn{ResponseTxn: nested}
		}
		header.Revision = int64(len(m.revisions) - 1 + min(1, len(m.changed)))
		response.Responses = append(response.Responses, result)
	}
	return response
}

// put returns the previous version of the key.
func (m *modelTxn) put(r *pb.PutRequest) *mvccpb.KeyValue {
	key := string(r.Key)
	revision := int64(len(m.revisions))
	prev := m.keys[key]
	if prev.GetModRevision() == revision || (!m.v2 && slices.Contains(m.changed, key)) {
		m.refused = true
	}
	next := &mvccpb.KeyValue{Key: r.Key, Value: r.Value, Lease: r.Lease, CreateRevision: revision, ModRevision: revision, Version: 1}
	if prev != nil {
		next.CreateRevision = prev.CreateRevision
		next.Version = prev.Version + 1
	}
	m.keys[key] = next
	m.changed = append(m.changed, key)
	return prev
}

func (m *modelTxn) delete(r *pb.DeleteRangeRequest) *pb.DeleteRangeResponse {
	response := &pb.DeleteRangeResponse{}
	for _, key := range slices.Sorted(maps.Keys(m.keys)) {
		if !within(key, string(r.Key), string(r.RangeEnd)) {
			continue
		}
		m.refused = m.refused || (!m.v2 && slices.Contains(m.changed, key))
		response.Deleted++
		if r.PrevKv {
			response.PrevKvs = append(response.PrevKvs, m.keys[key])
		}
		delete(m.keys, key)
		m.changed = append(m.changed, key)
	}
	return response
}

// events returns the last change of each key, with the version before the transaction.
func (m *modelTxn) events() (events []string) {
	revision := len(m.revisions)
	for i, key := range m.changed {
		if slices.Contains(m.changed[i+1:], key) {
			continue
		}
		next := m.keys[key]
		if next == nil {
			next = &mvccpb.KeyValue{Key: []byte(key), ModRevision: int64(revision)}
		}
		events = append(events, fmt.Sprintf("%t %x %x", m.keys[key] == nil, encode(next), encode(m.revisions[revision-1][key])))
	}
	return events
}

func eventsOf(effects *apply.Effects) (events []string) {
	for _, revision := range effects.Revisions {
		for _, e := range revision.Events {
			events = append(events, fmt.Sprintf("%t %x %x", e.Delete, e.Kv, e.PrevKv))
		}
	}
	return events
}

// mixedOps returns up to 300 operations. Some keys are direct neighbours, so that their spans touch.
func mixedOps(r *rand.Rand, revision int) (ops []*pb.RequestOp) {
	const keys = 300
	key := func(i int) []byte { return append(numbered("k", i/2), make([]byte, i%2)...) }
	deleteShare := r.IntN(5)
	rangeShare := r.IntN(5)
	for _, i := range r.Perm(keys)[:1+r.IntN([]int{4, 40, keys}[r.IntN(3)])] {
		end := [][]byte{nil, key(max(0, i-2+r.IntN(12)))}[r.IntN(2)]
		if r.IntN(30) == 0 {
			end = [][]byte{{0}, key(r.IntN(keys))}[r.IntN(2)]
		}
		op := putOp(&pb.PutRequest{Key: key(i), Value: fmt.Append(nil, r.Int64()), Lease: r.Int64N(2), PrevKv: true})
		switch x := r.IntN(10); {
		case x == 0 && r.IntN(100) == 0:
			op.GetRequestPut().Key = key(r.IntN(keys)) // perhaps a second put
		case x < deleteShare:
			op = deleteOp(&pb.DeleteRangeRequest{Key: key(max(0, i-r.IntN(3))), RangeEnd: end, PrevKv: r.IntN(2) == 0})
		case x < deleteShare+rangeShare:
			op = rangeOp(&pb.RangeRequest{
				Key: key(max(0, i-r.IntN(40))), RangeEnd: end, Limit: r.Int64N(4), CountOnly: r.IntN(4) == 0, KeysOnly: r.IntN(4) == 0,
				SortOrder: pb.RangeRequest_SortOrder(r.IntN(3)), Revision: []int64{0, 0, 0, 1 + r.Int64N(int64(revision))}[r.IntN(4)],
			})
		}
		ops = append(ops, op)
		if r.IntN(20) == 0 {
			from := r.IntN(len(ops))
			nested := &pb.TxnRequest{Success: slices.Clone(ops[from:])}
			ops = append(ops[:from], &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: nested}})
		}
	}
	return ops
}

// TestTransactionsAreTheModels compares the responses and events of random transactions with a model. It also
// compares a digest of the responses and the store's hashes with that of release 0.7.0.
func TestTransactionsAreTheModels(t *testing.T) {
	const released = 0xea8dd28e6dd6f4e7
	for _, heldMax := range []int{neverSweep, 0, 3000, 40_000} {
		for _, complete := range []bool{true, false} {
			if testing.Short() && complete == (heldMax == 3000) {
				continue
			}
			t.Run(fmt.Sprintf("heldMax=%d/complete=%t", heldMax, complete), func(t *testing.T) {
				got := compareWithModel(t, openWorld(t, complete, heldMax), 1)
				if got != released {
					t.Errorf("the digest is %#x, want %#x", got, uint64(released))
				}
			})
		}
	}
}

// compareWithModel applies random transactions, and returns a digest of their responses and of the store's hashes.
func compareWithModel(t *testing.T, w *world, seed uint64) uint64 {
	r := rand.New(rand.NewPCG(seed, 104))
	sum := fnv.New64a()
	m := &model{revisions: []map[string]*mvccpb.KeyValue{nil, {}}}
	w.do(logpb.Command_LEASE_GRANT, &pb.LeaseGrantRequest{ID: 1, TTL: 5})
	for i := range 150 {
		kind := []logpb.Command_Kind{logpb.Command_TXN, logpb.Command_TXN_V2, logpb.Command_TXN_V2}[r.IntN(3)]
		ops := mixedOps(r, len(m.revisions)-1)
		txn := &modelTxn{model: m, v2: kind == logpb.Command_TXN_V2, keys: maps.Clone(m.revisions[len(m.revisions)-1])}
		want := txn.run(ops)
		effects := w.do(kind, &pb.TxnRequest{Success: ops})
		if txn.refused != (refusals(effects) != nil) {
			t.Fatalf("transaction %d: got the refusals %q, want refused=%t", i, refusals(effects), txn.refused)
		}
		if txn.refused {
			continue
		}
		body, err := responseOf(effects).Build(t.Context())
		must(t, err)
		got := &pb.TxnResponse{}
		must(t, proto.Unmarshal(body, got))
		if !proto.Equal(got, want) {
			t.Fatalf("transaction %d: %v\n got %v\nwant %v", i, ops, got, want)
		}
		if effects.Omitted == nil && !slices.Equal(eventsOf(effects), txn.events()) {
			t.Fatalf("transaction %d: %v\n got the events %q\nwant %q", i, ops, eventsOf(effects), txn.events())
		}
		if len(txn.changed) > 0 {
			m.revisions = append(m.revisions, txn.keys)
		}
		view := w.machine.View()
		sum.Write(fmt.Appendln(body, view.Hash, view.Keys, view.LiveBytes))
	}
	return sum.Sum64()
}

func TestEmptyDeletesHideNothingFromLaterCommands(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	w.do(logpb.Command_TXN, &pb.TxnRequest{Success: slices.Repeat([]*pb.RequestOp{fullDeletes(0)}, 100)})
	w.do(logpb.Command_PUT, &pb.PutRequest{Key: []byte("k")})
	w.do(logpb.Command_DELETE_RANGE, fullDeletes(0).GetRequestDeleteRange())
	if w.machine.View().Keys != 0 {
		t.Error("the delete has missed the key")
	}
}
