package cache

import (
	"context"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store"
)

func TestRangesAndTransactionsNeedEachPartOfTheirFloor(t *testing.T) {
	m := newModel()
	c := m.preloaded(t, Config{Bytes: 1 << 20})
	at := logid.ID{Epoch: 2, Index: 40, Term: 5, Leadership: 7}
	c.mu.at = at
	c.mu.preloaded = true
	txn := &etcdserverpb.TxnRequest{Success: []*etcdserverpb.RequestOp{{Request: &etcdserverpb.RequestOp_RequestRange{RequestRange: get("k")}}}}
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // the reads do not wait
	for name, change := range map[string]func(*store.Floor){
		"reached":          func(*store.Floor) {},
		"later index":      func(f *store.Floor) { f.Index++ },
		"later revision":   func(f *store.Floor) { f.Revision++ },
		"later epoch":      func(f *store.Floor) { f.Epoch++ },
		"later term":       func(f *store.Floor) { f.Term++ },
		"earlier term":     func(f *store.Floor) { f.Term-- },
		"other leadership": func(f *store.Floor) { f.Leadership++ },
	} {
		floor := store.FloorAt(at, m.revision())
		change(&floor)
		answer, err := c.Range(ctx, get("k"), floor, 0)
		if err != nil || (answer != nil) != (name == "reached") {
			t.Errorf("%s: Range returned %v and %v", name, answer, err)
		}
		answer, err = c.Txn(ctx, txn, false, floor, 0)
		if err != nil || (answer != nil) != (name == "reached") {
			t.Errorf("%s: Txn returned %v and %v", name, answer, err)
		}
	}
	at.Index++
	if c.Await(ctx, at) {
		t.Error("Await reported a position that the cache has not applied")
	}
}
