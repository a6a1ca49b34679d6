package mvcc_test

import (
	"errors"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored/internal/apply/applytest"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

func long(s string) string { return strings.Repeat(s, 5000) }

// storeWithLongValues has the keys a, b and c in its keyspace, without their values.
func storeWithLongValues(t *testing.T) *applytest.Store {
	s := applytest.Load(t, rowstoretest.Memory(t).Open(t))
	s.Keyspace.Filled(0)
	s.OpenSession()
	s.Apply(storetest.Put("a", long("a")), storetest.Put("b", long("b")), storetest.Put("c", long("c")))
	return s
}

func TestRangeReadsValuesOnlyIfItNeedsThem(t *testing.T) {
	s := storeWithLongValues(t)
	for req, want := range map[*etcdserverpb.RangeRequest]error{
		{KeysOnly: true}:      nil,
		{CountOnly: true}:     nil,
		{MinModRevision: 100}: nil,
		{Limit: 1}:            mvcc.ErrNotInMemory,
		{KeysOnly: true, SortTarget: etcdserverpb.RangeRequest_VALUE}: mvcc.ErrNotInMemory,
	} {
		req.Key, req.RangeEnd = []byte("a"), []byte("z")
		r, err := kv.Range(s.At(0).InMemory(true).For(req), req, kv.Limits{})
		if !errors.Is(err, want) || err == nil && r.Count != 3 {
			t.Errorf("%v: %v, %v; want the error %v", req, r, err, want)
		}
	}
}

func TestWalkKeepsItsRevisionWhenValuesChange(t *testing.T) {
	s := storeWithLongValues(t)
	var got string
	err := s.At(0).Transient().Ascend([]byte("a"), nil, 0, func(it *keyspace.Item) bool {
		s.Apply(storetest.Put("b", long("x")), storetest.Delete("c", ""))
		got += string(it.Value)
		return true
	})
	if err != nil || got != long("a")+long("b")+long("c") {
		t.Errorf("the walk returned %d bytes, of which %d are newer; error %v", len(got), strings.Count(got, "x"), err)
	}
}

func TestSortedRangeHasTheValuesOfItsResult(t *testing.T) {
	req := &etcdserverpb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("z"), Limit: 1, SortOrder: etcdserverpb.RangeRequest_DESCEND}
	r, err := kv.Range(storeWithLongValues(t).At(0).For(req), req, kv.Limits{})
	if err != nil || len(r.Items) != 1 || string(r.Items[0].Value) != long("c") {
		t.Errorf("the range lacks the value of its last key; error %v", err)
	}
}

// A Snapshot reads whole rows after a start, with more keys than the keyspace holds, and for keys that have changed since.
func TestItemsOfRowsKeepOnlyTheValuesThatAreNeeded(t *testing.T) {
	loading := applytest.Load(t, rowstoretest.Memory(t).Open(t))
	loading.OpenSession()
	loading.Apply(storetest.Put("a", long("a")))
	changed := storeWithLongValues(t)
	past := changed.View().Revision
	changed.Apply(storetest.Put("a", "new"))
	for name, at := range map[string]func() *mvcc.Snapshot{
		"loading": func() *mvcc.Snapshot { return loading.At(0) },
		"changed": func() *mvcc.Snapshot { return changed.At(past) },
	} {
		for req, want := range map[*etcdserverpb.RangeRequest][2]bool{ // for a walk and for a get
			{}:               {true, true},
			{KeysOnly: true}: {false, false},
			{SortTarget: etcdserverpb.RangeRequest_MOD}:                   {false, true},
			{KeysOnly: true, SortTarget: etcdserverpb.RangeRequest_VALUE}: {true, true},
		} {
			var walked keyspace.Item
			errWalk := at().For(req).Ascend([]byte("a"), []byte("b"), 0, func(it *keyspace.Item) bool {
				walked = *it
				return true
			})
			got, errGet := at().For(req).Get([]byte("a"))
			for i, it := range []keyspace.Item{walked, got} {
				holdsRow := cap(it.Key) > len(long("a")) || len(it.Value) > 0
				if errWalk != nil || errGet != nil || string(it.Key) != "a" || holdsRow != want[i] || it.ValueOmitted == want[i] {
					t.Errorf("%s, %v: got %q with %d bytes; errors %v and %v", name, req, it.Key, len(it.Value), errWalk, errGet)
				}
			}
		}
	}
}
