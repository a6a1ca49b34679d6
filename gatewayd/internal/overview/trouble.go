package overview

import (
	"cmp"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
	"github.com/quartet-kv/quartet/services/lib/keytext"
)

// trouble returns the worst problem of a member that has started, and the kind of its finding. It names each daemon that does not
// respond, unless none responds or the store has a problem of its own.
func trouble(m *consensuspb.Member, a answers) (problem string, kind diagnosis.Kind) {
	switch {
	case a.inquiry.GetWaits() != "":
		return "consensusd is waiting: " + keytext.HidePasswords(oneLine(a.inquiry.Waits)), diagnosis.MemberWaits
	case m.Log == 0:
		return "", kind
	case a.foreign:
		return "has a different history, so its clients may see other data", diagnosis.OtherHistory
	case a.ordered == nil && a.kept == nil && a.lent == nil:
		return "not responding", diagnosis.MemberDown
	case a.ordered == nil && a.kept == nil:
		return "consensusd and stored are not responding", diagnosis.MemberDown
	case a.ordered == nil && a.lent == nil:
		return "consensusd and leased are not responding", diagnosis.MemberDown
	case a.ordered == nil:
		return "consensusd is not responding", diagnosis.MemberDown
	case a.kept == nil && a.lent == nil:
		return "stored and leased are not responding", diagnosis.MemberDown
	case a.kept == nil:
		return "stored is not responding", diagnosis.MemberDown
	case a.kept.Fenced != "":
		return oneLine("fenced: " + a.kept.Fenced + "; " + cmp.Or(a.kept.Transfer, a.kept.Activity, a.kept.Waiting, "starting the repair")), diagnosis.StoreFenced
	case a.kept.Waiting != "":
		return "store is waiting: " + oneLine(a.kept.Waiting), diagnosis.MemberWaits
	case a.kept.Transfer != "":
		return "store is receiving a state transfer: " + a.kept.Transfer, diagnosis.StoreBusy
	case a.kept.Activity != "":
		return "store is " + a.kept.Activity, diagnosis.StoreBusy
	case a.kept.Filling:
		return "store is receiving a state transfer", diagnosis.StoreBusy
	case a.lent == nil:
		return "leased is not responding", diagnosis.MemberDown
	case time.Duration(a.ordered.SlowestWrite) > logWriteMax:
		return "the disk of the Raft log is stalled", diagnosis.LogStalled
	case a.ordered.StoreMissing:
		return "stored does not follow the member's consensusd; check its --member-consensus", diagnosis.MemberDetached
	case a.ordered.Leader == 0: // that explains the remaining states
		return "", kind
	case a.lent.Leaderless:
		return "leased does not reach the leader; check its --consensus", diagnosis.MemberDetached
	case a.lent.StoreLost:
		return "leased does not reach the member's store; check its --consensus and --store", diagnosis.MemberDetached
	case a.ejected:
		return "store is behind the log", diagnosis.StoreBehind
	default:
		return "", kind
	}
}
