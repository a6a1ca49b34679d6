package seeded

import (
	"fmt"
	"strings"
)

// Bug names a planted bug.
type Bug string

// The planted bugs.
const (
	SkippedSync          Bug = "skipped-sync"           // the Raft log acknowledges entries without an fsync
	StaleRead            Bug = "stale-read"             // a gateway reads without a read index
	LostEvent            Bug = "lost-event"             // watchers miss every 64th revision
	AppliedTwice         Bug = "applied-twice"          // a store applies a command again if it is proposed again
	ExpiredTooSoon       Bug = "expired-too-soon"       // a lease expires after half of its TTL
	SkippedAtHandover    Bug = "skipped-at-handover"    // a gateway hands a watcher over as if it had received all events
	RenewedWithoutQuorum Bug = "renewed-without-quorum" // a lessor acknowledges keep-alives without a read index
	ShortAuthTerm        Bug = "short-auth-term"        // a change of users does not wait for the other gateways' auth terms
	LaterRoundsAnswered  Bug = "later-rounds-answered"  // the read index of the oldest round also answers the later rounds
)

// Variable is the environment variable that selects one Bug in a program built with the edits of Planted.
const Variable = "PLANTED_BUG"

// planted has the edit of each bug. In To, SELECTED stands for the condition that Variable names this bug, and FROM for
// the replaced text. No two bugs may edit the same file, because each bug adds the same import.
var planted = map[Bug]Edit{
	SkippedSync: {
		File: "consensusd/internal/raftlog/log.go",
		From: "var syncTook time.Duration",
		To:   "if SELECTED { sync = false }; FROM",
	},
	StaleRead: {
		File: "services/consensus/readindex.go",
		From: "b, err := r.queue.join()",
		To:   "if SELECTED { return logid.ID{}, r.directory.View().Term, nil }; FROM",
	},
	LostEvent: {
		File: "gatewayd/internal/watch/ring.go",
		From: "for _, ev := range r.Events {",
		To:   "if SELECTED && r.Revision%64 == 0 { e.events = nil }; FROM",
	},
	AppliedTwice: {
		File: "stored/internal/apply/session.go",
		From: "case seq <= r.Last:",
		To:   "case seq <= r.Last && !SELECTED:",
	},
	ExpiredTooSoon: {
		File: "leased/internal/lessor/machine.go",
		From: "l.promised = m.now + d",
		To:   "if SELECTED { d /= 2 }; FROM",
	},
	SkippedAtHandover: {
		File: "gatewayd/internal/watch/note.go",
		From: "return w.next - 1",
		To:   "if SELECTED { return h.current }; FROM",
	},
	RenewedWithoutQuorum: {
		File: "leased/internal/lessor/lessor.go",
		From: "func (l *Lessor) ask(ctx context.Context, r *round) {",
		To:   "FROM if SELECTED { l.post(ctx, func(m *machine) { m.onIndex(r, m.feed.at, m.feed.at.Term, nil) }); return }",
	},
	ShortAuthTerm: {
		File: "gatewayd/internal/authn/term.go",
		From: "term := max(byDefault, min(longest, termMax))",
		To:   "if SELECTED { longest = 0 }; FROM",
	},
	LaterRoundsAnswered: {
		File: "consensusd/internal/node/read.go",
		From: "if round.first > attempt {",
		To:   "if round.first > attempt && !SELECTED {",
	},
}

// Planted returns the edits of all planted bugs. Each bug is inactive unless Variable names it, so one build serves all bugs.
func Planted() []Edit {
	var edits []Edit
	for bug, e := range planted {
		selected := fmt.Sprintf("(plantedos.Getenv(%q) == %q)", Variable, bug)
		e.To = strings.NewReplacer("SELECTED", selected, "FROM", e.From).Replace(e.To)
		edits = append(edits, e, Edit{File: e.File, From: "\nimport (", To: "\nimport (plantedos \"os\""})
	}
	return edits
}
