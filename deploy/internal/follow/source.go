package follow

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// The reasons why a stream cannot continue from a position. The caller needs a new snapshot.
var (
	ErrCompacted    = errors.New("the source has compacted revisions that are still needed")
	ErrOtherCluster = errors.New("the source is a different cluster")
	ErrOtherHistory = errors.New("the source has a different history, as after a restore from a snapshot")
)

// Position identifies a revision within the history of one cluster.
type Position struct {
	ClusterID uint64
	// Term is a Raft term that the cluster has reached.
	Term     uint64
	Revision int64
	// Witness is a digest of the revision's changes. If it is empty, the changes are not compared.
	Witness []byte
}

// Source is a cluster to read from. Its methods are safe for concurrent use.
type Source struct {
	// HTTPGet requests a route of an endpoint, for PasswordVersion. The caller may set it before the first call.
	HTTPGet func(ctx context.Context, endpoint, route string, secure *tls.Config) (*http.Response, error)

	config clientv3.Config
	client *clientv3.Client
	log    *slog.Logger
	limits limits

	// upgraded is true once the cluster version is known to be 3.5 or later.
	upgraded atomic.Bool

	mu sync.Mutex
	// shared serves the short calls. It is nil before the first call and after a failure.
	shared *member
	// preferred is the index of the endpoint that the next connection tries first.
	preferred int
}

// New returns a Source, which the caller closes. It contacts the cluster only if c names a user.
func New(c clientv3.Config, log *slog.Logger) (*Source, error) {
	c.Endpoints = slices.Clone(c.Endpoints)
	if c.DialTimeout == 0 {
		c.DialTimeout = defaultLimits.call
	}
	client, err := newClient(c)
	if err != nil {
		return nil, fmt.Errorf("connect to the source: %w", err)
	}
	return &Source{config: c, client: client, log: log, limits: defaultLimits}, nil
}

// Close closes the connections. Calls that are in flight fail.
func (s *Source) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.shared != nil {
		s.shared.close()
		s.shared = nil
	}
	// clientv3 returns context.Canceled from a second Close.
	if err := s.client.Close(); !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// Client returns a client of all endpoints. The Source owns the client.
func (s *Source) Client() *clientv3.Client { return s.client }

// Revision returns the cluster's current revision, from a linearizable read.
func (s *Source) Revision(ctx context.Context) (revision int64, err error) {
	err = s.call(ctx, func(m *member) error {
		header, err := m.header(ctx)
		revision = header.GetRevision()
		return err
	})
	return revision, err
}

// call runs f on the shared connection, and after a failure on a new connection to each endpoint.
func (s *Source) call(ctx context.Context, f func(*member) error) error {
	s.mu.Lock()
	m := s.shared
	s.mu.Unlock()
	if m != nil {
		err := f(m)
		if err == nil || ctx.Err() != nil {
			return err
		}
		s.failed(m.endpoint)
		s.share(nil)
	}
	return s.tryEndpoints(ctx, func(endpoint string) error {
		m, err := s.dial(ctx, endpoint)
		if err != nil {
			return err
		}
		if err := f(m); err != nil {
			m.close()
			return err
		}
		s.share(m)
		return nil
	})
}

// share makes m the shared connection, unless a concurrent call has provided one. With nil, share
// closes the shared connection, and the calls that use that connection retry on their own.
func (s *Source) share(m *member) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case m == nil && s.shared != nil:
		s.shared.close()
		s.shared = nil
	case m != nil && s.shared != nil:
		m.close()
	default:
		s.shared = m
	}
}

// tryEndpoints calls f with each endpoint until f succeeds or fails in a way that no endpoint can fix.
func (s *Source) tryEndpoints(ctx context.Context, f func(endpoint string) error) error {
	s.mu.Lock()
	endpoints := slices.Concat(s.config.Endpoints[s.preferred:], s.config.Endpoints[:s.preferred])
	s.mu.Unlock()
	var failures []error
	for _, endpoint := range endpoints {
		err := f(endpoint)
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		err = fmt.Errorf("%s: %w", endpoint, err)
		if isFinal(err) || isDenied(err) {
			return err
		}
		s.failed(endpoint)
		failures = append(failures, err)
	}
	return errors.Join(failures...)
}

// failed makes new connections start with the endpoint after the given one.
func (s *Source) failed(endpoint string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.config.Endpoints[s.preferred] == endpoint {
		s.preferred = (s.preferred + 1) % len(s.config.Endpoints)
	}
}

// localError is a failure of the caller's handler or of the local disk.
type localError struct{ error }

func (e localError) Unwrap() error { return e.error }

// isFinal reports whether another attempt is pointless.
func isFinal(err error) bool {
	return errors.As(err, new(localError)) ||
		errors.Is(err, ErrCompacted) || errors.Is(err, ErrOtherCluster) || errors.Is(err, ErrOtherHistory)
}

// denials are the errors that only other credentials or permissions can fix.
var denials = []error{rpctypes.ErrPermissionDenied, rpctypes.ErrAuthFailed, rpctypes.ErrUserEmpty, rpctypes.ErrUserNotFound}

func isDenied(err error) bool {
	return slices.ContainsFunc(denials, func(denial error) bool { return errors.Is(err, denial) })
}
