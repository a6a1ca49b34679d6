package version_test

import (
	"errors"
	"testing"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/version"
)

func TestCheckMember(t *testing.T) {
	const old, supported, unknown = 4, 5, 0
	for name, c := range map[string]struct {
		stated uint32   // by the sender, which is member 1
		rows   []uint32 // of the members 1, 2 and so on
		leader uint64
		want   error
	}{
		"all members are supported":      {rows: []uint32{supported, supported, supported}, leader: 2},
		"no member has started":          {rows: []uint32{unknown, unknown, unknown}},
		"one follower is old":            {rows: []uint32{supported, supported, old}, leader: 2},
		"half of the members are old":    {rows: []uint32{supported, supported, old, old}, leader: 2},
		"all were old at the last start": {stated: version.Protocol(), rows: []uint32{old, old, old}, leader: 2},

		"the sender is old":            {rows: []uint32{old, supported, supported}, leader: 2, want: errs.ErrTooOld},
		"the leader is old":            {rows: []uint32{supported, old, supported}, leader: 2, want: errs.ErrTooOld},
		"most are old, with no leader": {rows: []uint32{supported, old, old}, want: errs.ErrTooOld},
		"the sender states an old one": {stated: old, rows: []uint32{supported}, want: errs.ErrTooOld},
	} {
		s := &consensuspb.Status{MemberId: 1, Leader: c.leader, Protocol: c.stated}
		for i, protocol := range c.rows {
			s.Members = append(s.Members, &consensuspb.Member{Id: uint64(i + 1), Protocol: protocol})
		}
		if err := version.CheckMember(s); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
