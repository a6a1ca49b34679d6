package apply_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/lib/version"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
)

// useV2 gives the transactions and expiries of a batch their kinds of protocol 3.
func useV2(b *logpb.Batch) {
	b.Needs = version.CommandsV2
	for _, c := range b.Commands {
		if c.Kind == logpb.Command_TXN {
			c.Kind = logpb.Command_TXN_V2
		}
		if c.Kind == logpb.Command_LEASE_EXPIRE {
			c.Kind = logpb.Command_LEASE_EXPIRE_V2
		}
	}
}

// useV2InLog applies useV2 to every batch, and replaces half of the transactions by ones that change keys several times.
func useV2InLog(log []*consensuspb.Entry) {
	r := rand.New(rand.NewPCG(uint64(len(log)), 9))
	for _, e := range log {
		var b logpb.Batch
		err := proto.Unmarshal(e.Payload, &b)
		if err != nil || len(b.Commands) == 0 {
			continue
		}
		useV2(&b)
		for _, c := range b.Commands {
			if c.Kind == logpb.Command_TXN_V2 && r.IntN(2) == 0 {
				c.Body = encode(overlappingTxn(r))
			}
		}
		e.Payload = encode(&b)
	}
}

func putOp(p *pb.PutRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: p}}
}

func deleteOp(d *pb.DeleteRangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: d}}
}

func rangeOp(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

// overlappingTxn returns puts of distinct keys, with deletes and ranges between them that cover many of these keys.
func overlappingTxn(r *rand.Rand) *pb.TxnRequest {
	txn := &pb.TxnRequest{}
	for _, n := range r.Perm(30)[:1+r.IntN(16)] {
		end := [][]byte{nil, {0}, randomKey(r)}[r.IntN(3)]
		op := putOp(&pb.PutRequest{Key: fmt.Appendf(nil, "k%02d", n), Value: fmt.Append(nil, r.Int()), PrevKv: true})
		switch r.IntN(12) {
		case 0, 1:
			op = deleteOp(&pb.DeleteRangeRequest{Key: randomKey(r), RangeEnd: end, PrevKv: r.IntN(2) == 0})
		case 2, 3:
			op = rangeOp(&pb.RangeRequest{Key: randomKey(r), RangeEnd: end, Limit: r.Int64N(3), CountOnly: r.IntN(4) == 0})
		case 4:
			op.GetRequestPut().Lease = 1
		}
		txn.Success = append(txn.Success, op)
	}
	return txn
}

// TestOverlappingTransactionsAreTheSameWithSweeps also compares the counts of the keyspace with the keys of the last
// revisions, because the keyspace derives these counts from creations and deletes.
func TestOverlappingTransactionsAreTheSameWithSweeps(t *testing.T) {
	run := func(complete bool, heldMax int) summary {
		r := rand.New(rand.NewPCG(8, 8))
		w := openWorld(t, complete, heldMax)
		w.do(logpb.Command_LEASE_GRANT, &pb.LeaseGrantRequest{ID: 1, TTL: 5})
		var outcomes []outcome.Effect
		for range 300 {
			effects := w.do(logpb.Command_TXN_V2, overlappingTxn(r))
			refused := refusals(effects)
			if refused != nil {
				t.Fatal(refused)
			}
			outcomes = append(outcomes, effects.Outcomes...)
			view := w.machine.View()
			for revision := max(view.Revision-2, 1); revision <= view.Revision; revision++ {
				all, err := kv.Range(w.state.At(revision), &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}, kv.Limits{})
				must(t, err)
				count, err := w.state.At(revision).Count([]byte("k"), []byte("l"))
				must(t, err)
				if count != all.Count || (revision == view.Revision && view.Keys != count) {
					t.Fatalf("revision %d has %d keys, but the count is %d and the total is %d", revision, all.Count, count, view.Keys)
				}
			}
		}
		return w.summarize(t, outcomes)
	}
	want := run(true, neverSweep)
	compare(t, "without a keyspace", want, run(false, neverSweep))
	compare(t, "only sweeps", want, run(true, 0))
	compare(t, "some sweeps", want, run(true, 4000))
	compare(t, "some sweeps without a keyspace", want, run(false, 4000))
}

// TestOnlyTxnV2FollowsEtcd pins what the older kind does, because older stores apply it too.
func TestOnlyTxnV2FollowsEtcd(t *testing.T) {
	key := []byte("k")
	put, del := putOp(&pb.PutRequest{Key: key}), deleteOp(&pb.DeleteRangeRequest{Key: key})
	duplicate := []string{errs.Text(rpctypes.ErrGRPCDuplicateKey)}
	for _, c := range []struct {
		name    string
		ops     []*pb.RequestOp
		txn, v2 []string
	}{
		{"put and delete", []*pb.RequestOp{put, del}, duplicate, nil},
		{"delete and put", []*pb.RequestOp{del, put}, duplicate, nil},
		{"two puts", []*pb.RequestOp{put, put}, duplicate, duplicate},
		{"the value of a deleted key", []*pb.RequestOp{del, putOp(&pb.PutRequest{Key: key, IgnoreValue: true})},
			duplicate, []string{errs.Text(rpctypes.ErrGRPCKeyNotFound)}},
		{"a negative revision", []*pb.RequestOp{put, rangeOp(&pb.RangeRequest{Key: key, Revision: -2})},
			nil, []string{errs.Text(rpctypes.ErrGRPCCompacted)}},
	} {
		for kind, want := range map[logpb.Command_Kind][]string{logpb.Command_TXN: c.txn, logpb.Command_TXN_V2: c.v2} {
			for _, heldMax := range []int{0, neverSweep} {
				w := openWorld(t, true, heldMax)
				w.do(logpb.Command_PUT, put.GetRequestPut())
				got := refusals(w.do(kind, &pb.TxnRequest{Success: c.ops}))
				if !slices.Equal(got, want) || (want != nil && w.machine.View().Revision != 2) {
					t.Errorf("%s in a %v: refusals %q at revision %d, want %q", c.name, kind, got, w.machine.View().Revision, want)
				}
			}
		}
	}
}

func TestOnlyExpireV2GivesEachLeaseARevision(t *testing.T) {
	leaseKeys := []int{0, 3, 0, 1, 9, 1, 0}
	for kind, want := range map[logpb.Command_Kind][]int{
		logpb.Command_LEASE_EXPIRE:    {14},
		logpb.Command_LEASE_EXPIRE_V2: {3, 1, 9, 1},
	} {
		w := openWorld(t, true, neverSweep)
		expire := &logpb.LeaseExpire{}
		for i, keys := range leaseKeys {
			id := int64(i + 1)
			w.do(logpb.Command_LEASE_GRANT, &pb.LeaseGrantRequest{ID: id, TTL: 1})
			expire.Leases = append(expire.Leases, &logpb.LeaseFence{Id: id, GrantIndex: uint64(len(w.log))})
			for n := range keys {
				w.do(logpb.Command_PUT, &pb.PutRequest{Key: fmt.Append(nil, n, id), Lease: id})
			}
		}
		var got []int
		for _, revision := range w.do(kind, expire).Revisions {
			got = append(got, len(revision.Events))
		}
		if !slices.Equal(got, want) {
			t.Errorf("a %v has revisions of %v keys, want %v", kind, got, want)
		}
	}
}
