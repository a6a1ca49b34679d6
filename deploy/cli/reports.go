package cli

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// getReport calls get at any connected endpoint, and after a failure at each endpoint in turn. Repeating the first
// call would not suffice, because the client's balancer skips the endpoints that are still connecting.
func getReport[R any](ctx context.Context, client *clientv3.Client, get func(*grpc.ClientConn) (*R, error)) (*R, error) {
	report, failure := get(client.ActiveConnection())
	for _, endpoint := range client.Endpoints() {
		code := status.Code(failure)
		retry := code == codes.Unimplemented || code == codes.Unavailable || code == codes.DeadlineExceeded
		if !retry || len(client.Endpoints()) == 1 || ctx.Err() != nil {
			break
		}
		conn, err := client.Dial(endpoint)
		if err != nil {
			return nil, err
		}
		// A later failure does not replace the first one, unless that came from a server that lacks the service, such as etcd.
		if report, err = get(conn); err == nil || code == codes.Unimplemented {
			failure = err
		}
		_ = conn.Close() // the call is complete
	}
	return report, withRemedy(failure)
}
