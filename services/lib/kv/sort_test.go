package kv

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
)

// randomItems returns items with many equal revisions, versions and values.
func randomItems(n int) sorted {
	random := rand.New(rand.NewPCG(1, 2))
	src := make(sorted, n)
	for i := range src {
		src[i] = keyspace.Item{
			Key: fmt.Appendf(nil, "key/%07d", i), Value: fmt.Append(nil, random.IntN(n/10)),
			Create: 1 + random.Int64N(1000), Mod: 1 + int64(i/100), Version: 1 + random.Int64N(3),
		}
	}
	return src
}

func sameKeys(a, b []keyspace.Item) bool {
	return slices.EqualFunc(a, b, func(x, y keyspace.Item) bool { return bytes.Equal(x.Key, y.Key) })
}

func TestLargeSortWithALimitHoldsFewItems(t *testing.T) {
	src := randomItems(4 * wholeSortBytesMax / itemBytes)
	for target := range pb.RangeRequest_SortTarget(len(pb.RangeRequest_SortTarget_name)) {
		for order, sign := range map[pb.RangeRequest_SortOrder]int{pb.RangeRequest_ASCEND: 1, pb.RangeRequest_DESCEND: -1} {
			r := &pb.RangeRequest{Key: []byte("key/"), RangeEnd: []byte{0}, SortTarget: target, SortOrder: order, MinCreateRevision: 100}
			want := slices.DeleteFunc(slices.Clone(src), func(it keyspace.Item) bool { return it.Create < r.MinCreateRevision })
			compare := comparer(target)
			slices.SortFunc(want, func(a, b keyspace.Item) int { return cmp.Or(sign*compare(a, b), bytes.Compare(a.Key, b.Key)) })
			for _, r.Limit = range []int64{1, 1000} {
				var largest int64
				got, err := Range(src, r, Limits{Take: func(now, _ int64) bool {
					largest = max(largest, now)
					return true
				}})
				if err != nil || !sameKeys(got.Items, want[:r.Limit]) || !got.More || got.Count != int64(len(src)) {
					t.Fatalf("%v: wrong result, error %v", r, err)
				}
				if largest > wholeSortBytesMax/4*5 || int64(cap(got.Items)) > 2*r.Limit {
					t.Errorf("%v: the items took %d bytes, and the result has room for %d", r, largest, cap(got.Items))
				}
			}
		}
	}
}

// etcd's sort is not stable, so its order of equal items depends on all others.
func TestOrdinarySortOrdersEqualItemsAsWithoutALimit(t *testing.T) {
	src := randomItems(30_000)
	want := slices.Clone(src)
	slices.SortFunc(want, func(a, b keyspace.Item) int { return cmp.Compare(b.Version, a.Version) })
	r := parseText(t, &pb.RangeRequest{}, `key: "k" range_end: "l" sort_target: VERSION sort_order: DESCEND limit: 10`)
	got, err := Range(src, r, Limits{})
	if err != nil || !sameKeys(got.Items, want[:10]) {
		t.Errorf("the order differs; error %v", err)
	}
}

func TestRangeEndsWithoutMemory(t *testing.T) {
	const memory = 24 << 20 // includes the slices that append has replaced
	value := make([]byte, 100<<10)
	small, large := randomItems(300_000), randomItems(1000)
	for i := range large {
		large[i].Value = value
	}
	for _, c := range []struct {
		src     Source
		options string
		fits    bool
	}{
		{small, ``, false},
		{small, `limit: 1000`, true},
		{small, `sort_target: MOD`, false},
		{small, `sort_target: MOD limit: 200000`, false},
		{small, `sort_target: MOD limit: 10`, true},
		{small, `min_mod_revision: 2`, false},
		{small, `min_mod_revision: 2 limit: 10`, true},
		{large, `sort_target: VALUE keys_only: true`, false},
		{large, `sort_target: VALUE limit: 10`, true},
		{withoutValues{large}, `sort_target: MOD`, false},
		{withoutValues{large}, `sort_target: MOD keys_only: true`, true},
	} {
		var taken int64
		got, err := Range(c.src, parseText(t, &pb.RangeRequest{}, `key: "k" range_end: "l" `+c.options), Limits{Take: func(now, later int64) bool {
			if taken > memory {
				t.Fatalf("%s: the range continues after a refusal", c.options)
			}
			taken += now + later
			return taken <= memory
		}})
		if err != nil || got.Large == c.fits {
			t.Errorf("%s: Large is %t after %d bytes, error %v", c.options, got.Large, taken, err)
		}
	}
}
