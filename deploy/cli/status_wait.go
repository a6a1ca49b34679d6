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
	"github.com/quartet-kv/quartet/services/clock"
)

// waitPause is the time between two attempts of `quartet status --wait`.
const waitPause = 500 * time.Millisecond

// refusals has the texts of the errors that only other credentials or TLS flags can cure. gRPC reports a failed
// handshake only as text. A closed connection is not listed, because a balancer without a gateway also closes it.
var refusals = []string{
	"etcdserver: authentication failed", "etcdserver: user name is empty", "etcdserver: permission denied",
	"does not look like a TLS handshake", "failed to verify certificate", "remote error: tls: certificate required",
	"remote error: tls: bad certificate", "remote error: tls: unknown certificate authority",
}

// awaitHealth repeats ask until the cluster is healthy, the limit has passed, or an error shows that waiting is useless.
// It returns the overview of the last complete attempt, if that has one, and an error unless the cluster is healthy.
// The limit does not interrupt the first attempt, so there is always a reason to report.
func awaitHealth(ctx context.Context, limit time.Duration, ask func(context.Context) (*gatewaypb.Cluster, error)) (*gatewaypb.Cluster, error) {
	// Unlike a deadline, a cancellation is not sent to the gateway, which would report the daemons as down just before it.
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	defer time.AfterFunc(limit, cancel).Stop()
	last, err := ask(ctx)
	for {
		if err == nil {
			problem := judgeHealth(last).problem
			if problem == "" {
				return last, nil
			}
			err = errors.New(problem)
		} else if isRefusal(err) {
			return nil, err
		}
		if clock.Sleep(waiting, waitPause) != nil {
			break
		}
		next, nextErr := ask(waiting)
		if waiting.Err() != nil {
			break
		}
		last = next
		err = nextErr
	}
	return last, fmt.Errorf("the cluster is not healthy after %v: %w", limit, err)
}

// isRefusal reports whether an endpoint has rejected the client's flags, or is not a gateway of Quartet.
func isRefusal(err error) bool {
	return status.Code(err) == codes.Unimplemented || slices.ContainsFunc(refusals, func(text string) bool { return strings.Contains(err.Error(), text) })
}
