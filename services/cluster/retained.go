package cluster

import "time"

// Limits of the wait for a store that may be the last one with the revisions of a Retained read. Giving up cancels
// watchers, so a busy store gets much more time than for other reads.
const (
	// retainedWaitMax is how long the store may send nothing. A store delays a purge for no longer than this.
	retainedWaitMax = time.Minute
	// retainedEjectionMax is how long the store may be ejected without interruption. A busy store misses some
	// heartbeats, but a frozen store misses all.
	retainedEjectionMax = 10 * time.Second
)

// ejectionTimer measures retainedEjectionMax while a message of a stream is late. The zero value is a stopped timer.
type ejectionTimer struct{ expired <-chan time.Time }

// update starts the timer when an ejection begins, and stops it when the ejection ends.
func (t *ejectionTimer) update(ejected bool) {
	switch {
	case !ejected:
		t.expired = nil
	case t.expired == nil:
		t.expired = time.After(retainedEjectionMax)
	}
}
