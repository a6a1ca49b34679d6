package mvcc_test

import (
	"errors"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/services/kv"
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
		r, err := kv.Range(s.At(0).InMemory(true).For(req), req, 0)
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
	r, err := kv.Range(storeWithLongValues(t).At(0).For(req), req, 0)
	if err != nil || len(r.Items) != 1 || string(r.Items[0].Value) != long("c") {
		t.Errorf("the range lacks the value of its last key; error %v", err)
	}
}
