package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

// waitPause is the time between two attempts of a command with --wait.
const waitPause = 500 * time.Millisecond

// refusals has the texts of the errors that only other credentials or TLS flags can cure. gRPC reports a failed
// handshake only as text. A closed connection is not listed, because a balancer without a gateway also closes it.
var refusals = []string{
	"etcdserver: authentication failed", "etcdserver: user name is empty", "etcdserver: permission denied",
	"does not look like a TLS handshake", "failed to verify certificate", "remote error: tls: certificate required",
	"remote error: tls: bad certificate", "remote error: tls: unknown certificate authority",
}

// degradedError is the problem of a cluster with the verdict Degraded.
type degradedError struct{ error }

// awaitHealth waits for the verdict Healthy, and returns what await does. If the last verdict is Degraded, the error
// wraps a degradedError.
func awaitHealth(ctx context.Context, limit time.Duration, ask func(context.Context) (*gatewaypb.Cluster, error)) (*gatewaypb.Cluster, error) {
	last, err := await(ctx, limit, ask, func(_ context.Context, c *gatewaypb.Cluster) error {
		if c.Verdict.State == diagnosis.Degraded {
			return degradedError{errors.New(c.Verdict.Problem)}
		}
		if c.Verdict.Problem != "" {
			return errors.New(c.Verdict.Problem)
		}
		return nil
	})
	if err != nil && (last != nil || !isRefusal(err)) {
		err = fmt.Errorf("the cluster is not healthy after %v: %w", limit, err)
	}
	return last, err
}

// await repeats ask until check accepts the overview, the limit has passed, or an error shows that waiting is useless.
// It returns the overview of the last complete attempt, if that has one, and the error of that attempt.
// The limit does not interrupt the first attempt, so there is always a reason to report.
func await(ctx context.Context, limit time.Duration, ask func(context.Context) (*gatewaypb.Cluster, error),
	check func(context.Context, *gatewaypb.Cluster) error,
) (last *gatewaypb.Cluster, err error) {
	// Unlike a deadline, a cancellation is not sent to the gateway, which would report the daemons as down just before it.
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	defer time.AfterFunc(limit, cancel).Stop()
	for attempt := ctx; ; attempt = waiting {
		c, reason := ask(attempt)
		refused := reason != nil && isRefusal(reason)
		if reason == nil {
			reason = check(attempt, c)
		}
		if err != nil && waiting.Err() != nil {
			return last, err
		}
		last, err = c, reason
		if err == nil || refused || errors.Is(err, diagnosis.ErrNever) || clock.Sleep(waiting, waitPause) != nil {
			return last, err
		}
	}
}

// isRefusal reports whether an endpoint has rejected the client's flags, is too old, or is not a gateway of Quartet.
func isRefusal(err error) bool {
	if errors.Is(err, errNoVerdict) || status.Code(err) == codes.Unimplemented {
		return true
	}
	return slices.ContainsFunc(refusals, func(text string) bool { return strings.Contains(err.Error(), text) })
}
