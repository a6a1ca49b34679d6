package overview

import (
	"cmp"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/keytext"
)

// otherHistory is the trouble of a member that was restored, recovered or bootstrapped separately.
const otherHistory = "has a different history, so its clients may see other data"

// Remedies that fit several troubles. A member that does not respond may be stopped, cut off or misconfigured, so
// no remedy replaces it. A member whose Raft log is lost says so in its own log.
const (
	remedyStart = "start what has stopped, with its data directory; if it exits again, its log gives the cause; " +
		"if it runs, check its disks and the network to this gateway"
	remedyWait    = "wait until it has finished; keep the member running, and stop no other member"
	remedyReason  = "keep the member's data directory; it continues by itself when the named cause is removed"
	remedyHistory = "keep all data directories, because each side may have writes that the other lacks; " +
		`send all clients to one side, and follow "Two histories" in docs/troubleshooting.md`
)

// trouble returns the worst problem of a member that has started, and its remedy. It names each daemon that does not
// respond, unless none responds or the store has a problem of its own.
func trouble(m *consensuspb.Member, a answers) (problem, remedy string) {
	switch {
	case a.inquiry.GetWaits() != "":
		return "consensusd is waiting: " + keytext.HidePasswords(oneLine(a.inquiry.Waits)), remedyReason
	case m.Log == 0:
		return "", ""
	case a.foreign:
		return otherHistory, remedyHistory
	case a.ordered == nil && a.kept == nil && a.lent == nil:
		return "not responding", remedyStart
	case a.ordered == nil && a.kept == nil:
		return "consensusd and stored are not responding", remedyStart
	case a.ordered == nil && a.lent == nil:
		return "consensusd and leased are not responding", remedyStart
	case a.ordered == nil:
		return "consensusd is not responding", remedyStart
	case a.kept == nil && a.lent == nil:
		return "stored and leased are not responding", remedyStart
	case a.kept == nil:
		return "stored is not responding", remedyStart
	case a.kept.Fenced != "":
		return oneLine("fenced: " + a.kept.Fenced + "; " + cmp.Or(a.kept.Transfer, a.kept.Activity, a.kept.Waiting, "starting the repair")),
			"keep the member running with its data directory, and check its disk; the store repairs itself, or says what it waits for"
	case a.kept.Waiting != "":
		return "store is waiting: " + oneLine(a.kept.Waiting), remedyReason
	case a.kept.Transfer != "":
		return "store is receiving a state transfer: " + a.kept.Transfer, remedyWait
	case a.kept.Activity != "":
		return "store is " + a.kept.Activity, remedyWait
	case a.kept.Filling:
		return "store is receiving a state transfer", remedyWait
	case a.lent == nil:
		return "leased is not responding", remedyStart
	case time.Duration(a.ordered.SlowestWrite) > logWriteMax:
		return "the disk of the Raft log is stalled", "check that disk, and what else uses it; the member continues when the disk responds"
	case a.ordered.StoreMissing:
		return "stored does not follow the member's consensusd; check its --member-consensus", "read the log of stored, and keep its data directory"
	case a.ordered.Leader == 0: // that explains the remaining states
		return "", ""
	case a.lent.Leaderless:
		return "leased does not reach the leader; check its --consensus", "read the log of leased, and check its network to all members"
	case a.lent.StoreLost:
		return "leased does not reach the member's store; check its --consensus and --store", "read the log of leased, and check its network to the store"
	case a.ejected:
		return "store is behind the log", "let it catch up; if it stays behind, check the load, the disk and the network of the member"
	default:
		return "", ""
	}
}
