package version_test

import (
	"errors"
	"testing"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/version"
)

func TestCheckMember(t *testing.T) {
	const old, supported, unknown = 5, 6, 0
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

// A member that has missed the upgrade of the others still has their old rows.
func TestRefusalNamesTheSender(t *testing.T) {
	s := &consensuspb.Status{MemberId: 3, Leader: 1, Members: []*consensuspb.Member{
		{Id: 1, Name: "m1", Protocol: 3}, {Id: 2, Name: "m2", Protocol: 3}, {Id: 3, Name: "m3", Protocol: 3, Release: "0.6.0"},
	}}
	if err := version.CheckMember(s); !errors.Is(err, version.Refusal(`member "m3" runs release "0.6.0"`)) {
		t.Errorf("got %v", err)
	}
}

func TestReleaseTooOld(t *testing.T) {
	for release, want := range map[string]bool{
		"0.1.0": true, "0.6.0-dev": true, "0.9.0": true,
		"0.10.0-dev": false, "0.10.0": false, "1.0.0": false, version.Release: false, "": false, "custom": false,
	} {
		if got := version.ReleaseTooOld(release); got != want {
			t.Errorf("%q: got %t", release, got)
		}
	}
}
