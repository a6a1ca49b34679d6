package feed

import (
	"testing"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/store"
)

func TestStoreHasReachedAFloor(t *testing.T) {
	at := &logpb.LogID{Epoch: 2, Index: 10, Term: 3}
	confirmed := &storepb.Status{Applied: at, Revision: 5}
	unconfirmed := &storepb.Status{Applied: at, Revision: 5, Unconfirmed: true}
	for name, c := range map[string]struct {
		status *storepb.Status
		floor  store.Floor
		want   bool
	}{
		"its revision":                       {confirmed, store.Floor{Revision: 5}, true},
		"a later revision":                   {confirmed, store.Floor{Revision: 6}, false},
		"its position":                       {confirmed, store.Floor{Epoch: 2, Index: 10, Term: 3, Revision: 5}, true},
		"its position and a later revision":  {confirmed, store.Floor{Epoch: 2, Index: 10, Term: 3, Revision: 6}, false},
		"a position of an earlier epoch":     {confirmed, store.Floor{Epoch: 1, Index: 9, Term: 3}, false},
		"a revision at an unconfirmed store": {unconfirmed, store.Floor{Revision: 5}, true},
		"a position at an unconfirmed store": {unconfirmed, store.Floor{Epoch: 2, Index: 10, Term: 3}, false},
		"no floor at a store without data":   {&storepb.Status{Filling: true}, store.Floor{}, false},
	} {
		got := hasReached(c.status, c.floor)
		if got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
