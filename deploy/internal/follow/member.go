package follow

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

// firstKey is the smallest key. As the end of a range, it means that the range has no end.
var firstKey = []byte{0}

// pollKey is the metadata key that keeps this package's polls out of Quartet's load reports. etcd ignores it.
const pollKey = "quartet-poll"

// member is a connection to one endpoint, with its own auth token.
type member struct {
	endpoint string
	limits   limits
	conn     *grpc.ClientConn
	close    func()
}

// dial connects to one endpoint. ctx bounds only the login.
func (s *Source) dial(ctx context.Context, endpoint string) (*member, error) {
	if s.client.Ctx().Err() != nil {
		return nil, localError{errors.New("the source has been closed")}
	}
	lifetime, cancel := context.WithCancel(s.client.Ctx())
	defer context.AfterFunc(ctx, cancel)()
	c := s.config
	c.Context, c.Endpoints, c.AutoSyncInterval = lifetime, []string{endpoint}, 0
	c.DialTimeout, c.MaxUnaryRetries, c.Logger = s.limits.call, callAttempts, s.client.GetLogger()
	c.DialOptions = append(slices.Clone(c.DialOptions),
		grpc.WithStaticStreamWindowSize(windowBytes),
		grpc.WithStaticConnWindowSize(2*windowBytes),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
		grpc.WithChainUnaryInterceptor(failFast))
	client, err := newClient(c)
	if err != nil {
		cancel()
		return nil, err
	}
	closeClient := func() {
		_ = client.Close() // No write is in flight.
		cancel()
	}
	return &member{endpoint: endpoint, limits: s.limits, conn: client.ActiveConnection(), close: closeClient}, nil
}

// newClient returns a client that can renew its token on etcd 3.4. clientv3 sends the invalid token
// with the login, which that version rejects, and then repeats the login until the context ends.
func newClient(c clientv3.Config) (*clientv3.Client, error) {
	anonymous := c
	anonymous.Username, anonymous.Password = "", ""
	login := func(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		err := invoke(ctx, method, request, response, conn, options...)
		if method != pb.Auth_Authenticate_FullMethodName || !errors.Is(rpctypes.Error(err), rpctypes.ErrInvalidAuthToken) {
			return err
		}
		client, err := clientv3.New(anonymous)
		if err != nil {
			return err
		}
		defer client.Close()
		return client.ActiveConnection().Invoke(ctx, method, request, response, options...)
	}
	c.DialOptions = append(slices.Clone(c.DialOptions), grpc.WithChainUnaryInterceptor(login))
	return clientv3.New(c)
}

// failFast makes clientv3's login fail at once if the endpoint is down, so that the next endpoint is tried.
func failFast(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	return invoke(ctx, method, request, response, conn, append(options, grpc.WaitForReady(false))...)
}

// unary makes one call that requires a leader, and converts the error to one of rpctypes if possible.
func unary[Request, Response any](ctx context.Context, timeout time.Duration,
	method func(context.Context, Request, ...grpc.CallOption) (Response, error), request Request,
) (Response, error) {
	ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(ctx), timeout)
	defer cancel()
	response, err := method(metadata.AppendToOutgoingContext(ctx, pollKey, "true"), request)
	return response, rpctypes.Error(err)
}

// header makes a linearizable read. Afterwards, the member has applied everything that was committed before.
func (m *member) header(ctx context.Context) (*pb.ResponseHeader, error) {
	response, err := unary(ctx, m.limits.call, pb.NewKVClient(m.conn).Range, &pb.RangeRequest{Key: firstKey, CountOnly: true})
	if err != nil {
		return nil, fmt.Errorf("read the current revision: %w", err)
	}
	return response.GetHeader(), nil
}

// compactionReached reports whether the compact revision is the given revision or a later one.
func (m *member) compactionReached(ctx context.Context, revision int64) (bool, error) {
	if revision <= 1 {
		return false, nil // Revision 0 would mean the current revision, and revision 1 has no events.
	}
	request := &pb.RangeRequest{Key: firstKey, CountOnly: true, Revision: revision - 1}
	_, err := unary(ctx, m.limits.call, pb.NewKVClient(m.conn).Range, request)
	if errors.Is(err, rpctypes.ErrCompacted) {
		return true, nil
	}
	return false, err
}

// check makes a linearizable read, and fails if the cluster cannot be the one that has reached p.
func (m *member) check(ctx context.Context, p Position) (*pb.ResponseHeader, error) {
	for checks := 1; ; checks++ {
		header, err := m.header(ctx)
		switch {
		case err != nil:
			return nil, err
		case header.GetClusterId() != p.ClusterID:
			return nil, otherCluster(header, p)
		case header.GetRevision() >= p.Revision && header.GetRaftTerm() >= p.Term:
			return header, nil
		case checks == regressionChecks && header.GetRevision() < p.Revision:
			return nil, fmt.Errorf("%w: its revision went back from %d to %d", ErrOtherHistory, p.Revision, header.GetRevision())
		case checks == regressionChecks:
			return nil, fmt.Errorf("%w: its Raft term went back from %d to %d", ErrOtherHistory, p.Term, header.GetRaftTerm())
		}
		// etcd reports the term of the last entry that it applied, which is stale if the member has
		// caught up from a Raft snapshot. Listing the alarms makes the member apply a new entry.
		if _, err := unary(ctx, m.limits.call, pb.NewMaintenanceClient(m.conn).Alarm, &pb.AlarmRequest{Action: pb.AlarmRequest_GET}); err != nil {
			return nil, fmt.Errorf("confirm that the term or the revision went back: %w", err)
		}
		if err := clock.Sleep(ctx, m.limits.retry); err != nil {
			return nil, err
		}
	}
}

func otherCluster(header *pb.ResponseHeader, p Position) error {
	return fmt.Errorf("%w: its ID is %x, not %x", ErrOtherCluster, header.GetClusterId(), p.ClusterID)
}
