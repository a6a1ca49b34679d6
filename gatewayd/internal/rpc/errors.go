package rpc

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/services/lib/errs"
)

// ErrCutOff refuses a request of clientv3 at a gateway that reaches no quorum. Its text tells clientv3 that the request
// was never sent, so the client repeats even a write. No other client understands it.
var ErrCutOff = status.Error(codes.Unavailable, "there is no connection available")

// errNotProposed is the timeout of a write that was never proposed. As in etcd, the client gets DeadlineExceeded.
// clientv3 repeats such a write until its own deadline, so the error must never describe a write that may be applied.
var errNotProposed = errors.New("the write timed out before it was proposed")

// NotProposed marks the error of a wait that precedes a proposal, so that WriteError does not report an unknown result.
func NotProposed(err error) error {
	if isDeadline(err) {
		return errNotProposed
	}
	return err
}

// WriteError translates the error of a write for its client.
func WriteError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, errNotProposed):
		return status.FromContextError(context.DeadlineExceeded).Err()
	case isCanceled(err):
		return rpctypes.ErrGRPCCanceled
	case isDeadline(err):
		// The write may be applied, and no client repeats a write after this error.
		return rpctypes.ErrGRPCTimeout
	}
	return serviceError(err)
}

// ReadError is what the client of a read sees: the end of its own context, ctx,
// as it is, the gateway's limit as a time-out.
func ReadError(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	if own := ctx.Err(); own != nil {
		return status.FromContextError(own).Err()
	}
	if isDeadline(err) || isCanceled(err) {
		return rpctypes.ErrGRPCTimeout
	}
	return serviceError(err)
}

// serviceError turns the errors that services promise into etcd's. What is a
// status with an etcd text already goes out as it is.
func serviceError(err error) error {
	switch {
	case errors.Is(err, ErrCutOff):
		return ErrCutOff
	case errors.Is(err, errs.ErrPayloadTooLarge):
		return rpctypes.ErrGRPCRequestTooLarge
	case errors.Is(err, errs.ErrTooManyRequests):
		return errs.ErrRequestTooManyRequests
	case errors.Is(err, errs.ErrStopped):
		return rpctypes.ErrGRPCStopped
	case errors.Is(err, errs.ErrNoLeader):
		return rpctypes.ErrGRPCNoLeader
	case errors.Is(err, errs.ErrNotLeader), errors.Is(err, errs.ErrNotPrimary):
		return rpctypes.ErrGRPCLeaderChanged
	case errors.Is(err, errs.ErrUnknownSession):
		return rpctypes.ErrGRPCTimeout
	}
	s, ok := status.FromError(err)
	if !ok {
		return status.Error(codes.Unknown, err.Error())
	}
	if known := errs.FromText(s.Message()); status.Code(known) != codes.Unknown {
		return known
	}
	if s.Code() == codes.Unavailable || s.Code() == codes.Internal {
		// A daemon behind is not reachable: another endpoint may do better.
		return rpctypes.ErrGRPCUnhealthy
	}
	return err
}

func isCanceled(err error) bool {
	return errors.Is(err, context.Canceled) || status.Code(err) == codes.Canceled
}

func isDeadline(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || status.Code(err) == codes.DeadlineExceeded
}
