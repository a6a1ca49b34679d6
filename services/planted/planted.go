// Package planted switches on seeded bugs for mutation tests. The tests show that the checkers in
// deploy/test/workload detect these bugs.
//
// The bugs are compiled in only with the build tag "planted". The environment variable QUARTET_PLANTED then
// selects one of them.
package planted

// Fault names something that must never happen.
type Fault string

// The faults.
const (
	SkippedSync    Fault = "skipped-sync"     // the log answers before the disk has
	StaleRead      Fault = "stale-read"       // a gateway reads without asking a quorum
	LostEvent      Fault = "lost-event"       // a watcher is not told of one change in many
	AppliedTwice   Fault = "applied-twice"    // a command that was proposed again has an effect again
	ExpiredTooSoon Fault = "expired-too-soon" // a lease ends when half of its time is over
	// SkippedAtHandover makes a gateway hand a watcher over as if it had received all events.
	SkippedAtHandover Fault = "skipped-at-handover"
	// RenewedWithoutQuorum makes a lessor acknowledge keep-alives without a read index.
	RenewedWithoutQuorum Fault = "renewed-without-quorum"
	// ShortAuthTerm makes a gateway acknowledge a change of users after the default term, whatever the terms of others are.
	ShortAuthTerm Fault = "short-auth-term"
	// LaterRoundsAnswered makes a member answer all its rounds of read indexes with the response to the oldest one.
	LaterRoundsAnswered Fault = "later-rounds-answered"
)
