package bus

import (
	"testing"

	"github.com/quartet-kv/quartet/proto/buspb"
)

// A gateway's cache checks permissions as of this version.
func TestPartOfABatchKeepsTheVersionOfTheUsers(t *testing.T) {
	p := positionAfter(from(Position{Revision: 2}, &buspb.Batch{PrevRevision: 1, Revision: 3, AuthRevision: 7}))
	if p.AuthRevision != 7 {
		t.Error(p)
	}
}
