package bootstrap

import (
	"errors"

	"github.com/quartet-kv/quartet/consensusd/internal/heal"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// Messages for operators that replace the texts of errs.ErrLogLost and errs.ErrMemberRemoved.
const (
	lostLogText = "this member has lost its log and must not vote; keep its data directory, which may hold the only copy of the data. " +
		"Check that its volume is mounted and that --data-dir is correct; the member starts again once its latest files are back. " +
		"If they are gone and quartet status shows a quorum of the other members, run quartet member replace. " +
		`If the others cannot form a quorum, follow "Recover from a lost quorum" in docs/troubleshooting.md. If this was the only member, `
	separateDaemons = " (with separate daemons, set --store-dir)"
	adviceOnLostLog = lostLogText + "quartet log repair continues from its store" + separateDaemons
	adviceOnNoLog   = lostLogText + "rename the file " + MarkerFile + " to " + MarkerFile + ".old, start the member once, and then run quartet log repair" + separateDaemons
	adviceOnRemoval = "this member was removed from the cluster and cannot rejoin with this data directory; " +
		"to use the machine again, add it as a new member (quartet member add) and give it a new --data-dir, " +
		"or start it with --self-heal and a new --rejoin-token (only quartet member has that flag)"
)

// ErrForceLost refuses a forced recovery on a log with which the member could not start.
var ErrForceLost error = advice{errs.ErrLogLost, "this member's log has lost entries. " + heal.NoQuorumProof +
	", force a new cluster on another member, or run quartet log repair, which continues from this member's store" + separateDaemons}

// WithAdvice replaces the text of an error that permanently excludes this member from the cluster with
// instructions for the operator. It returns other errors unchanged.
func WithAdvice(err error) error {
	switch {
	case errors.Is(err, errs.ErrMemberRemoved):
		return advice{err, adviceOnRemoval}
	case errors.Is(err, errs.ErrLogLost):
		return advice{err, adviceOnLostLog}
	}
	return err
}

// advice wraps an error and replaces its text.
type advice struct {
	error
	text string
}

func (a advice) Error() string { return a.text }
func (a advice) Unwrap() error { return a.error }
