// Package errs defines the errors in the contracts between the daemons. It also maps etcd's error texts to
// the gRPC statuses that etcd returns for them.
//
// Every error is a gRPC status, so errors.Is recognizes it on both sides of a network connection or an
// in-process call. The comparison includes the text. Changing a text would therefore break rolling
// upgrades.
package errs

import (
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

var (
	// ErrNotLeader is returned by Consensus.Propose and ReadIndex on a member
	// that does not lead, or no longer leads the term that a stream is bound to.
	ErrNotLeader = status.Error(codes.FailedPrecondition, "quartet: not leader")

	// ErrNoLeader is returned when no member is known to lead.
	ErrNoLeader = status.Error(codes.Unavailable, "quartet: no leader")

	// ErrTooManyRequests is returned by Consensus.Propose when the log may not
	// grow: too much is uncommitted, or undelivered at the hard cap.
	ErrTooManyRequests = status.Error(codes.ResourceExhausted, "quartet: too many requests")

	// ErrPayloadTooLarge is returned by Consensus.Propose for a payload above
	// the limit of an entry.
	ErrPayloadTooLarge = status.Error(codes.InvalidArgument, "quartet: payload too large")

	// ErrAnswerTooLarge refuses a read that exceeds a limit, or the memory of a store or a gateway. ErrOutcomeTooLarge is the
	// outcome of such a command. Their code is one that clientv3 does not retry.
	ErrAnswerTooLarge  = status.Error(codes.OutOfRange, "quartet: the answer is too large for the server; read the keys in pages, with a limit")
	ErrOutcomeTooLarge = status.Error(codes.OutOfRange, "quartet: the request was applied, but its answer is too large; read the keys as a range")

	// ErrStopped is returned by any service that is shutting down.
	ErrStopped = status.Error(codes.Unavailable, "quartet: stopped")

	// ErrConnectionAged ends a stream that the client of a gateway must open again on another connection.
	ErrConnectionAged = status.Error(codes.Unavailable, "quartet: the connection has reached its maximum age")

	// ErrNotReady is returned by a service that cannot answer yet: a store
	// behind an asked position, a member that has not joined.
	ErrNotReady = status.Error(codes.Unavailable, "quartet: not ready")

	// ErrLogMismatch is returned by Consensus.Deliver when the position that a
	// store names is not in this log's history.
	ErrLogMismatch = status.Error(codes.DataLoss, "quartet: position is not in the log's history")

	// ErrLogTruncated is returned by Consensus.Deliver when the entries after
	// the position are gone: the store must fill itself from another store.
	ErrLogTruncated = status.Error(codes.OutOfRange, "quartet: position is below the kept log")

	// ErrMemberRemoved is what a consensusd that was removed from the cluster hears
	// from its former peers, and ends with. Release 0.9.0 recognizes it by its text, so the text
	// must not change. Operators see another message; see consensusd.Run.
	ErrMemberRemoved = status.Error(codes.PermissionDenied, "quartet: this member was removed from the cluster for good; a new one needs an empty data directory")

	// ErrLogLost is what a consensusd hears from its peers, and ends with, whose log
	// is not the one that the member began with.
	ErrLogLost = status.Error(codes.DataLoss, "quartet: this member has lost its log, and with it what it had promised; remove it from the cluster and add a new one")

	// ErrOtherHistory is returned to a peer or a caller that follows another history; see
	// logid.History. Neither side stops, and the caller may retry.
	ErrOtherHistory = status.Error(codes.Unavailable, "quartet: the peer has a different history")

	// ErrLogConflict ends a Raft stream between two members of one history whose logs have different committed
	// entries. Only a rollback of disks causes that. Neither side stops because of this error alone.
	ErrLogConflict = status.Error(codes.Aborted, "quartet: the peer's log conflicts with committed entries")

	// ErrTooOld is what a daemon hears whose build others do not work with any more; a
	// member ends with it when most of the others say so.
	ErrTooOld = status.Error(codes.FailedPrecondition, "quartet: this program and the cluster's other members are too far apart; take the releases between one after the other")

	// ErrUnknownSession is the outcome of a command whose session is not open.
	ErrUnknownSession = status.Error(codes.NotFound, "quartet: unknown session")

	// ErrStaleClaim is the outcome of a lessor's command under a claim that is
	// not the current one.
	ErrStaleClaim = status.Error(codes.FailedPrecondition, "quartet: stale claim")

	// ErrNotPrimary is returned by a lessor that holds no current claim.
	ErrNotPrimary = status.Error(codes.FailedPrecondition, "quartet: not the primary lessor")

	// ErrFollowBehind is returned by Store.Follow when the store no longer has
	// the position in memory.
	ErrFollowBehind = status.Error(codes.OutOfRange, "quartet: position is no longer in memory")

	// ErrExportGone is returned by Store.Export when the export to be resumed is
	// no longer kept: the caller starts anew.
	ErrExportGone = status.Error(codes.OutOfRange, "quartet: export is no longer kept")
)

// Ignore returns nil if err matches expected, and otherwise err.
func Ignore(expected, err error) error {
	if errors.Is(err, expected) {
		return nil
	}
	return err
}
