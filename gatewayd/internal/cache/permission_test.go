package cache

import (
	"bytes"
	"context"
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/store"
)

func TestEveryRangeOfAReadIsChecked(t *testing.T) {
	m := newModel()
	c := m.open(Config{Bytes: 1 << 20})
	c.Reset(bus.Position{Revision: 1, AuthRevision: 7})
	m.warm(t, c, list("a"))
	foreign := list("a2")
	own := get("a1")
	denied := errors.New("denied")
	c.MayRead = func(_ context.Context, version uint64, key, end []byte) (bool, error) {
		if version == 7 && bytes.Equal(key, foreign.Key) && bytes.Equal(end, foreign.RangeEnd) {
			return true, denied
		}
		return true, nil
	}
	for _, serializable := range []bool{false, true} {
		foreign.Serializable = serializable
		foreign.CountOnly = serializable
		got, err := c.Range(t.Context(), foreign, store.Floor{}, 0)
		if got != nil || !errors.Is(err, denied) {
			t.Errorf("%v: got %v, %v", foreign, got, err)
		}
		for _, txn := range []*pb.TxnRequest{
			{Compare: []*pb.Compare{{Key: own.Key}, {Key: foreign.Key, RangeEnd: foreign.RangeEnd}}, Success: opsOf(own)},
			{Success: opsOf(foreign, own)}, {Success: opsOf(own, foreign, own)}, {Success: opsOf(own), Failure: opsOf(own, foreign)},
		} {
			got, err = c.Txn(t.Context(), txn, serializable, store.Floor{}, 1<<20)
			if got != nil || !errors.Is(err, denied) {
				t.Errorf("%v: got %v, %v", txn, got, err)
			}
		}
	}
}
