package version

import (
	"fmt"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// Advice tells the operator of a daemon that refuses its cluster how to upgrade that cluster.
const Advice = "this release serves only beside release 0.9.0 or later. Either stop all daemons and gateways of the cluster, " +
	"and then start them with this release, or first upgrade them to 0.9.0 (commit 6cac1ed9), one member at a time"

// CheckMember returns an error that wraps errs.ErrTooOld if a status comes from a member that this build must not use. Such
// a member accepts every newer caller, although the caller's commands could stop its store.
//
// A member of 0.9.0 or older does not state its protocol, so the rows of the membership decide: its own row, the leader's
// row, or most rows. Other rows do not count, because a member that is down keeps the protocol of its last start.
func CheckMember(s *consensuspb.Status) error {
	if s.GetProtocol() != 0 {
		return Check(s.Protocol)
	}
	old := 0
	for _, m := range s.GetMembers() {
		if Check(m.Protocol) == nil {
			continue
		}
		old++
		if m.Id == s.MemberId || m.Id == s.Leader || 2*old > len(s.Members) {
			return tooOld{m}
		}
	}
	return nil
}

// tooOld is the errs.ErrTooOld of CheckMember.
type tooOld struct{ member *consensuspb.Member }

func (e tooOld) Error() string {
	return fmt.Sprintf("the releases are too far apart: member %q runs release %q, and %s", e.member.Name, e.member.Release, Advice)
}

func (tooOld) Unwrap() error { return errs.ErrTooOld }
