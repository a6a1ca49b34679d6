package kv

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
)

// metered is a Source of sorted items that counts the keys and the bytes of values that it returns.
type metered struct {
	Source
	items       []keyspace.Item
	keys, bytes int
	broken      string // a walk from this key fails
}

var errBroken = errors.New("broken")

func (m *metered) find(key []byte) (int, bool) {
	return slices.BinarySearchFunc(m.items, key, func(it keyspace.Item, key []byte) int { return bytes.Compare(it.Key, key) })
}

func (m *metered) Get(key []byte) (keyspace.Item, error) {
	i, found := m.find(key)
	if !found {
		return keyspace.Item{Mod: 2}, nil // as for a deleted key
	}
	m.bytes += len(m.items[i].Value)
	return m.items[i], nil
}

func (m *metered) Ascend(lo, hi []byte, _ int, each func(*keyspace.Item) bool) error {
	if m.broken != "" && m.broken == string(lo) {
		return errBroken
	}
	for i, _ := m.find(lo); i < len(m.items) && (hi == nil || bytes.Compare(m.items[i].Key, hi) < 0); i++ {
		m.keys++
		m.bytes += len(m.items[i].Value)
		more := each(&m.items[i])
		if !more {
			break
		}
	}
	return nil
}

func (m *metered) fill(prefix string, n, valueBytes int) *metered {
	value := make([]byte, valueBytes)
	for i := range n {
		m.items = append(m.items, keyspace.Item{Key: fmt.Appendf(nil, "%s%06d", prefix, i), Value: value, Version: 1})
	}
	return m
}

func nest(txn *pb.TxnRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: txn}}
}

// randomKey returns one of a few keys, some of which are direct successors of others.
func randomKey(r *rand.Rand) []byte {
	return append([]byte{byte(r.IntN(24))}, make([]byte, r.IntN(2))...)
}

// randomComparison includes unknown targets and operators, inverted ranges, and operands of another target.
func randomComparison(r *rand.Rand) *pb.Compare {
	c := &pb.Compare{Key: randomKey(r), Target: pb.Compare_CompareTarget(r.IntN(7) - 1), Result: pb.Compare_CompareResult(r.IntN(6) - 1)}
	c.RangeEnd = [][]byte{nil, {0}, randomKey(r), {c.Key[0] + byte(r.IntN(4))}}[r.IntN(4)]
	n := r.Int64N(6) - 1
	operand := c.Target
	if r.IntN(10) == 0 {
		operand = pb.Compare_CompareTarget(r.IntN(6))
	}
	switch operand {
	case pb.Compare_VERSION:
		c.TargetUnion = &pb.Compare_Version{Version: n}
	case pb.Compare_CREATE:
		c.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: n}
	case pb.Compare_MOD:
		c.TargetUnion = &pb.Compare_ModRevision{ModRevision: n}
	case pb.Compare_VALUE:
		c.TargetUnion = &pb.Compare_Value{Value: make([]byte, n+1)}
	case pb.Compare_LEASE:
		c.TargetUnion = &pb.Compare_Lease{Lease: n}
	}
	return c
}

func randomTxn(r *rand.Rand, depth int) *pb.TxnRequest {
	txn := &pb.TxnRequest{}
	for range r.IntN(3) {
		txn.Compare = append(txn.Compare, randomComparison(r))
	}
	for range []int{0, 2, 600}[depth] {
		txn.Success = append(txn.Success, nest(randomTxn(r, depth-1)))
		txn.Failure = append(txn.Failure, &pb.RequestOp{}, nest(randomTxn(r, depth-1)))
	}
	return txn
}

// directChoices evaluates each comparison on its own.
func directChoices(src Source, txn *pb.TxnRequest) []bool {
	failed := slices.ContainsFunc(txn.Compare, func(c *pb.Compare) bool {
		ok, _, _ := holds(src, c)
		return !ok
	})
	choices := []bool{!failed}
	for _, op := range map[bool][]*pb.RequestOp{false: txn.Success, true: txn.Failure}[failed] {
		if op.GetRequestTxn() != nil {
			choices = append(choices, directChoices(src, op.GetRequestTxn())...)
		}
	}
	return choices
}

func TestPassesAgreeWithDirectEvaluation(t *testing.T) {
	for seed := range uint64(60) {
		r := rand.New(rand.NewPCG(seed, 0))
		src := &metered{}
		field := func() int64 { return 1 + r.Int64N(int64(1+seed%3)) }
		for range r.IntN(40) {
			it := keyspace.Item{Key: randomKey(r), Value: make([]byte, field()-1), Create: field(), Mod: field(), Version: field(), Lease: field() - 1}
			i, found := src.find(it.Key)
			if !found {
				src.items = slices.Insert(src.items, i, it)
			}
		}
		txn := randomTxn(r, 2)
		got, err := AppendChoices(nil, src, txn)
		if err != nil || !slices.Equal(got, directChoices(src, txn)) {
			t.Fatalf("seed %d: the choices differ; error: %v", seed, err)
		}
	}
}

// repeated returns n comparisons that hold for the keys of fill.
func repeated(n int, target pb.Compare_CompareTarget, key, end string) (all []*pb.Compare) {
	for range n {
		all = append(all, &pb.Compare{Key: []byte(key), RangeEnd: []byte(end), Target: target, Result: pb.Compare_GREATER})
	}
	return all
}

// failing returns a comparison of versions that fails for the keys of fill.
func failing(key, end string) []*pb.Compare {
	all := repeated(1, pb.Compare_VERSION, key, end)
	all[0].TargetUnion = &pb.Compare_Version{Version: 1}
	return all
}

func TestCostOfComparisons(t *testing.T) {
	const version = pb.Compare_VERSION
	const value = pb.Compare_VALUE
	for name, c := range map[string]struct {
		compared, unchosen []*pb.Compare
		keysMax, bytesMax  int
	}{
		"few long ranges are direct":   {repeated(2, version, "b", "c"), repeated(1, version, "a", "z"), 2 * 100_000, 1 << 40},
		"many short ranges are direct": {repeated(128, version, "c", "c000002"), repeated(1, version, "b", "c"), 128 * 2, 1 << 40},
		"many long ranges":             {repeated(1000, version, "c", "d"), nil, 15 * 1000, 1 << 40},
		"gaps between the ranges":      {repeated(1000, version, "c", "d"), repeated(1, version, "a", "a000001"), 15 * 1000, 1 << 40},
		"a long unchosen range":        {repeated(1000, version, "c", "d"), repeated(100, version, "b", "c"), 15*1000 + 100_000, 1 << 40},
		"a long range of another kind": {repeated(1000, version, "c", "d"), repeated(1, value, "a", "c"), 15 * 1000, 1 << 40},
		"long ranges that fail early": {
			repeated(1000, version, "c", "d"),
			slices.Concat(failing("a", "b000009"), repeated(1, version, "b000001", "b000001"), failing("b000002", "c")), 15 * 1000, 1 << 40,
		},
		"one long value": {repeated(1000, value, "a000000", ""), nil, 1, 15 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			src := new(metered).fill("a", 1000, 1<<20).fill("b", 100_000, 1).fill("c", 1000, 1)
			txn := &pb.TxnRequest{Compare: c.compared, Failure: []*pb.RequestOp{nest(&pb.TxnRequest{Compare: c.unchosen})}}
			got, err := AppendChoices(nil, src, txn)
			if err != nil || !slices.Equal(got, []bool{true}) || src.keys > c.keysMax || src.bytes > c.bytesMax {
				t.Errorf("got %v, %v after %d keys and %d bytes", got, err, src.keys, src.bytes)
			}
		})
	}
}

func TestReadOnlyTransactionSharesItsWalks(t *testing.T) {
	src := new(metered).fill("a", 1000, 1)
	got, err := ReadTxn(src, &pb.TxnRequest{Compare: repeated(1000, pb.Compare_VERSION, "a", "b")}, Limits{}, nil)
	if err != nil || !got.Succeeded || src.keys > 15*1000 {
		t.Errorf("got %v, %v after %d keys", got, err, src.keys)
	}
}

func TestFailedPassDecidesNothing(t *testing.T) {
	src := (&metered{broken: "a"}).fill("b", 1000, 1)
	_, err := Holds(src, append(repeated(100, pb.Compare_VERSION, "b", "c"), repeated(1, pb.Compare_VERSION, "a", "c")...))
	if !errors.Is(err, errBroken) || src.keys > 15*1000 {
		t.Errorf("got %v after %d keys", err, src.keys)
	}
}
