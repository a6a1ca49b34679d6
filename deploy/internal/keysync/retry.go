package keysync

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/migrate"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	requestTimeout = 15 * time.Second
	retryPauseMin  = 10 * time.Millisecond
	retryPauseMax  = 500 * time.Millisecond
	retryTimeout   = time.Minute
)

// retry repeats a request while the cluster is unavailable, for at most retryTimeout. The first pauses are short,
// because the next attempt goes to another endpoint.
func retry[Response any](ctx context.Context, request func(context.Context) (Response, error)) (Response, error) {
	ctx, cancel := context.WithTimeout(ctx, retryTimeout)
	defer cancel()
	for pause := retryPauseMin; ; pause = min(2*pause, retryPauseMax) {
		attempt, cancel := context.WithTimeout(ctx, requestTimeout)
		resp, err := request(attempt)
		cancel()
		if !isTransient(err) || clock.Sleep(ctx, pause) != nil {
			return resp, err
		}
	}
}

// query sends a transaction that changes nothing, and is therefore safe to repeat.
func query(ctx context.Context, client *clientv3.Client, guards []clientv3.Cmp, ops []clientv3.Op) (*clientv3.TxnResponse, error) {
	return retry(ctx, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		return client.Txn(ctx).If(guards...).Then(ops...).Commit()
	})
}

func isTransient(err error) bool {
	return migrate.IsUnavailable(err) || errors.Is(err, rpctypes.ErrTooManyRequests)
}

// isTooLarge recognizes the size limits of etcd and gRPC. NOSPACE is an EtcdError, which has no gRPC status.
func isTooLarge(err error) bool {
	return errors.Is(err, rpctypes.ErrRequestTooLarge) || status.Code(err) == codes.ResourceExhausted
}
