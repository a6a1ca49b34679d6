// Package planted holds faults that were put into the code on purpose, so that
// the checkers of deploy/test/robustness can be shown to find them. They are compiled
// in by the tag "planted" alone, and then the environment variable
// QUARTET_PLANTED chooses one.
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
)
