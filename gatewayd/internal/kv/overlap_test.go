package kv

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// modelOverlaps is etcd's check, with a comparison of every pair. It returns the puts and deletes of a branch.
func modelOverlaps(branch []*pb.RequestOp) (puts []string, deletes []*pb.DeleteRangeRequest, refused bool) {
	taken := func(key string) bool {
		return slices.Contains(puts, key) || slices.ContainsFunc(deletes, func(d *pb.DeleteRangeRequest) bool {
			return (len(d.RangeEnd) == 0 && key == string(d.Key)) || (key >= string(d.Key) && key < string(d.RangeEnd))
		})
	}
	for _, op := range branch {
		if op.GetRequestDeleteRange() != nil {
			deletes = append(deletes, op.GetRequestDeleteRange())
		}
	}
	for _, op := range branch {
		thenPuts, thenDeletes, thenRefused := modelOverlaps(op.GetRequestTxn().GetSuccess())
		elsePuts, elseDeletes, elseRefused := modelOverlaps(op.GetRequestTxn().GetFailure())
		refused = refused || thenRefused || elseRefused || slices.ContainsFunc(slices.Concat(thenPuts, elsePuts), taken)
		puts = slices.Concat(puts, thenPuts, elsePuts)
		deletes = slices.Concat(deletes, thenDeletes, elseDeletes)
	}
	for _, op := range branch {
		if op.GetRequestPut() != nil {
			key := string(op.GetRequestPut().Key)
			refused = refused || taken(key)
			puts = append(puts, key)
		}
	}
	return puts, deletes, refused
}

func randomBranch(r *rand.Rand, depth int) (branch []*pb.RequestOp) {
	key := func() string { return fmt.Sprintf("%02d", r.IntN(20)) + []string{"", "\x00"}[r.IntN(2)] }
	for range r.IntN(5) {
		switch x := r.IntN(6); {
		case x == 0:
			branch = append(branch, del(key(), []string{"", "\x00", key()}[r.IntN(3)]))
		case x < 3 && depth > 0:
			branch = append(branch, nest(&pb.TxnRequest{Success: randomBranch(r, depth-1), Failure: randomBranch(r, depth-1)}))
		default:
			branch = append(branch, put(key()))
		}
	}
	return branch
}

func TestOverlapsAreTheModels(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	for range 20_000 {
		txn := &pb.TxnRequest{Success: randomBranch(r, 3)}
		_, _, want := modelOverlaps(txn.Success)
		err := checkOverlaps(txn)
		if (err != nil) != want {
			t.Fatalf("%v: got %v, want refused=%t", txn, err, want)
		}
	}
}

// The check allocates for each delete that it records, so the allocations count its work.
func TestWorkOfTheOverlapCheckGrowsLinearlyWithTheDepth(t *testing.T) {
	work := func(depth int) float64 {
		txn := &pb.TxnRequest{}
		for i := range depth {
			txn = &pb.TxnRequest{Success: ops(put(fmt.Sprint("p", i)), del(fmt.Sprint("d", i), ""), nest(txn))}
			if i%2 == 0 {
				txn.Success, txn.Failure = txn.Failure, txn.Success
			}
		}
		return testing.AllocsPerRun(1, func() {
			err := checkOverlaps(txn)
			if err != nil {
				t.Fatal(err)
			}
		})
	}
	shallow := work(100)
	deep := work(1000)
	if deep > 15*shallow {
		t.Errorf("ten times the depth take %.0f times the allocations", deep/shallow)
	}
}

func BenchmarkOverlaps(b *testing.B) {
	for name, branch := range map[string][]*pb.RequestOp{"puts": ops(put("a"), put("b")), "delete": ops(put("a"), del("b", "c"))} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				err := checkOverlaps(&pb.TxnRequest{Success: branch})
				if err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
