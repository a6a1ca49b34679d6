package migrate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/follow"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	// statusTimeout limits a Status call, and callTimeout limits any other call.
	statusTimeout = 2 * time.Second
	callTimeout   = 30 * time.Second
	// retryDelay is the pause before a failed request is repeated. outageMax limits the repetitions.
	retryDelay = 250 * time.Millisecond
	outageMax  = 5 * time.Minute
	// probeKey is read for the header of the response. The key need not exist.
	probeKey = "\x00"
)

// source is the cluster that is copied.
type source struct {
	*follow.Source
	log       *slog.Logger
	clusterID uint64
	endpoints []endpoint
}

// endpoint is a connection to a single member, for requests that etcd serves from the member's local state.
type endpoint struct {
	address string
	conn    *grpc.ClientConn
}

// connect fails at once if the source is unreachable or the user lacks the root role, because the flags are the likely cause.
func connect(ctx context.Context, c clientv3.Config, log *slog.Logger) (_ *source, err error) {
	follower, err := follow.New(c, log)
	if err != nil {
		return nil, err
	}
	s := &source{Source: follower, log: log}
	defer func() {
		if err != nil {
			s.close()
		}
	}()
	for _, address := range c.Endpoints {
		conn, err := s.Client().Dial(address)
		if err != nil {
			return nil, err
		}
		s.endpoints = append(s.endpoints, endpoint{address, conn})
	}
	ctx, cancel := context.WithTimeout(ctx, c.DialTimeout)
	defer cancel()
	resp, err := s.Client().Get(ctx, probeKey, clientv3.WithCountOnly())
	if err != nil {
		return nil, err
	}
	s.clusterID = resp.Header.ClusterId
	if err := s.CheckAccess(ctx); err != nil {
		return nil, err
	}
	return s, nil
}

func (s *source) close() {
	for _, e := range s.endpoints {
		e.conn.Close()
	}
	s.Close()
}

// retry repeats f while the source is unavailable.
func (s *source) retry(ctx context.Context, step string, f func() error) error {
	var firstFailure time.Time
	for {
		err := f()
		if err == nil {
			return nil
		}
		if firstFailure.IsZero() && ctx.Err() == nil && IsUnavailable(err) {
			firstFailure = time.Now()
			s.log.Warn("a request to the source failed; retrying", "step", step, "for", outageMax, "error", err)
		}
		if !IsUnavailable(err) || time.Since(firstFailure) > outageMax || clock.Sleep(ctx, retryDelay) != nil {
			return fmt.Errorf("%s: %w", step, err)
		}
	}
}

// call is retry with callTimeout for each try.
func (s *source) call(ctx context.Context, step string, f func(context.Context) error) error {
	return s.retry(ctx, step, func() error {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		return f(ctx)
	})
}

// IsUnavailable reports whether err means that the source did not respond or has no quorum.
func IsUnavailable(err error) bool {
	code := status.Code(err)
	if known, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		code = known.Code()
	}
	return code == codes.Unavailable || code == codes.DeadlineExceeded || errors.Is(err, context.DeadlineExceeded)
}

// lowestMember returns the reachable voter with the lowest ID, after that member has applied all committed entries.
// etcd 3.4 salts a password differently on each member, so all migrations must copy the users of the same member.
func (s *source) lowestMember(ctx context.Context) (endpoint, error) {
	statuses, failures := make([]*pb.StatusResponse, len(s.endpoints)), make([]error, len(s.endpoints))
	var wg sync.WaitGroup
	for i, e := range s.endpoints {
		wg.Go(func() { statuses[i], failures[i] = readStatus(ctx, e.conn) })
	}
	wg.Wait()
	lowest := -1
	for i, st := range statuses {
		switch {
		case failures[i] != nil:
		case st.Header.ClusterId != s.clusterID:
			return endpoint{}, fmt.Errorf("%w: %s belongs to cluster %x, not %x",
				follow.ErrOtherCluster, s.endpoints[i].address, st.Header.ClusterId, s.clusterID)
		case st.IsLearner || st.Leader == 0:
			failures[i] = status.Errorf(codes.Unavailable, "%s is a learner or has no leader", s.endpoints[i].address)
		case lowest < 0 || st.Header.MemberId < statuses[lowest].Header.MemberId:
			lowest = i
		}
	}
	if lowest < 0 {
		return endpoint{}, failures[0]
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	e := s.endpoints[lowest]
	_, err := pb.NewKVClient(e.conn).Range(ctx, &pb.RangeRequest{Key: []byte(probeKey), CountOnly: true})
	return e, err
}

func readStatus(ctx context.Context, conn *grpc.ClientConn) (*pb.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	return pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
}

// mayBeFrozen reports whether some member shows a CORRUPT alarm. Unlike frozen, it adds no entry to the source's
// Raft log. A failed call counts as no alarm, because the caller polls.
func (s *source) mayBeFrozen(ctx context.Context) bool {
	st, err := readStatus(ctx, s.Client().ActiveConnection())
	return err == nil && slices.ContainsFunc(st.Errors, func(text string) bool {
		return strings.Contains(text, pb.AlarmType_CORRUPT.String())
	})
}

// frozen is a linearizable read of the alarm of Freeze.
func (s *source) frozen(ctx context.Context) (alarm freezeAlarm, err error) {
	err = s.call(ctx, "list the alarms", func(ctx context.Context) error {
		resp, err := s.Client().AlarmList(ctx)
		if err == nil {
			alarm, err = findFreeze(resp.Alarms)
		}
		return err
	})
	return alarm, err
}

// authState identifies a state of the users and roles; see follow.Source.AuthVersion.
type authState struct {
	version string
	exact   bool
}

func (s *source) auth(ctx context.Context) (a authState, err error) {
	err = s.call(ctx, "read the users and roles", func(ctx context.Context) (err error) {
		a.version, a.exact, err = s.AuthVersion(ctx)
		return err
	})
	return a, err
}
