package auth

import (
	"encoding/binary"
	"testing"
)

func TestFullExpiriesKeepTokensInUse(t *testing.T) {
	id := func(n uint64) (id TokenID) {
		binary.BigEndian.PutUint64(id[:], n)
		return id
	}
	var e Expiries
	for n := range uint64(expiriesMax + 1) {
		e.Extend(id(n), 200, 100)
	}
	e.Extend(id(0), 300, 100)
	e.Extend(id(0), 250, 100)
	if first, excess := e.Get(id(0)), e.Get(id(expiriesMax)); first != 300 || excess != 0 {
		t.Errorf("in a full table, the first token expires at %d and the excess token at %d; want 300 and 0", first, excess)
	}
	e.Extend(id(expiriesMax), 300, 200)
	if left := e.Drain(); len(left) != 2 {
		t.Errorf("%d tokens are left after all but two have expired", len(left))
	}
}
