package lease

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/load"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store"
)

// Deps is what the service asks.
type Deps struct {
	Edge    *rpc.Edge
	Session rpc.Proposer
	Index   rpc.ReadIndexer
	Reader  rpc.Reader
	// Lessors must be run by the caller.
	Renewer *Renewer
	Quorum  *rpc.Quorum
	// Load counts the keep-alives of each client; nil counts nothing.
	Load *load.Meter
	// Internal returns the gateways' leases, from a store that has applied a position.
	Internal func(ctx context.Context, at logid.ID) ([]int64, error)
	// Authorize says whether the caller of ctx may write, or else read, all keys
	// of a lease.
	Authorize func(ctx context.Context, lease int64, write bool) error
	// MayReopen reports whether the client of ctx could open another stream. It must not block.
	MayReopen func(ctx context.Context) bool
}

// Server is the Lease service.
type Server struct {
	Deps
	etcdserverpb.UnsafeLeaseServer
	ttlMin int64
	// lastID counts up from a random start, as etcd's ids count up: leases of the same
	// time are neighbours in the engine, which makes them cheaper to write and to end.
	lastID  atomic.Int64
	streams streams
}

// New returns the service. The election timeout bounds TTLs from below: a lease
// must outlive the choice of a new leader.
func New(d Deps, electionTimeout time.Duration) *Server {
	s := &Server{Deps: d, ttlMin: ttlMin(electionTimeout)}
	s.lastID.Store(rand.Int64N(1 << 62))
	return s
}

// ttlMin is one and a half election timeouts, in whole seconds, rounded up.
func ttlMin(electionTimeout time.Duration) int64 {
	return int64(math.Ceil(1.5 * electionTimeout.Seconds()))
}

// LeaseGrant chooses an id if the client did not, and raises the TTL to the
// least one: from here on it is part of the command. The store refuses a TTL
// that is too large, because an alarm takes precedence over that error.
func (s *Server) LeaseGrant(ctx context.Context, r *etcdserverpb.LeaseGrantRequest) (*etcdserverpb.LeaseGrantResponse, error) {
	grant := &etcdserverpb.LeaseGrantRequest{ID: r.ID, TTL: max(r.TTL, s.ttlMin)}
	if grant.ID == 0 {
		grant.ID = s.lastID.Add(1)
	}
	outcome, err := s.propose(ctx, logpb.Command_LEASE_GRANT, grant)
	if err != nil {
		return nil, err
	}
	resp := &etcdserverpb.LeaseGrantResponse{}
	if err := proto.Unmarshal(outcome.Body, resp); err != nil {
		return nil, err
	}
	resp.Header = s.Edge.Header(outcome.Revision, 0)
	return resp, nil
}

// LeaseRevoke revokes a lease and deletes its keys.
func (s *Server) LeaseRevoke(ctx context.Context, r *etcdserverpb.LeaseRevokeRequest) (*etcdserverpb.LeaseRevokeResponse, error) {
	outcome, err := s.propose(ctx, logpb.Command_LEASE_REVOKE, r)
	if err != nil {
		return nil, err
	}
	return &etcdserverpb.LeaseRevokeResponse{Header: s.Edge.Header(outcome.Revision, 0)}, nil
}

func (s *Server) propose(ctx context.Context, kind logpb.Command_Kind, m proto.Message) (*storepb.Outcome, error) {
	body, err := proto.Marshal(m)
	if err != nil {
		return nil, err
	}
	limited, cancel := s.Edge.Limit(ctx)
	defer cancel()
	outcome, err := s.Session.Propose(limited, kind, body)
	return outcome, rpc.WriteError(err)
}

// lessorError translates the error of a request to the primary lessor. As in etcd, a timeout without a leader is
// reported as "no leader".
func (s *Server) lessorError(ctx context.Context, err error) error {
	err = rpc.ReadError(ctx, err)
	if errors.Is(err, rpctypes.ErrGRPCTimeout) && !s.Edge.Led() {
		return rpctypes.ErrGRPCNoLeader
	}
	return err
}

// LeaseTimeToLive returns the TTL -1 for a lease that does not exist.
func (s *Server) LeaseTimeToLive(ctx context.Context, r *etcdserverpb.LeaseTimeToLiveRequest) (*etcdserverpb.LeaseTimeToLiveResponse, error) {
	if r.Keys {
		err := s.Authorize(ctx, r.ID, false)
		if err != nil {
			return nil, err
		}
	}
	limited, cancel := s.Edge.Limit(ctx)
	defer cancel()
	resp, err := s.timeToLive(limited, r)
	if err != nil {
		return nil, s.lessorError(ctx, err)
	}
	if len(resp.Keys) > 0 { // the store of the first check may not have had these keys yet
		err := s.Authorize(ctx, r.ID, false)
		if err != nil {
			return nil, err
		}
	}
	return resp, nil
}

// timeToLive first asks only the primary lessor, whose response is linearizable. It reads a store if the request needs keys,
// or if the lessor is overdue or sends no current revision. A store is enough to report that a lease does not exist.
func (s *Server) timeToLive(ctx context.Context, r *etcdserverpb.LeaseTimeToLiveRequest) (*etcdserverpb.LeaseTimeToLiveResponse, error) {
	err := s.Quorum.AwaitLeader(ctx) // a gateway that is cut off sends the client to another endpoint
	if err != nil {
		return nil, err
	}
	if !r.Keys {
		floor := max(1, s.Edge.Floor.Revision())
		brief, cancel := context.WithTimeout(ctx, cluster.Patience)
		left, err := s.Renewer.TimeToLive(brief, r.ID)
		cancel()
		if err == nil && left.Revision >= floor {
			return ttlResponse(s.Edge.Header(left.Revision, left.RaftTerm), r.ID, left, nil), nil
		}
	}
	record, err := s.record(ctx, r)
	var left *leasepb.TimeToLiveResponse
	if err == nil && record.GrantedTTL != 0 {
		left, err = s.Renewer.TimeToLive(ctx, r.ID)
	}
	if err != nil {
		return nil, err
	}
	return ttlResponse(record.Header, r.ID, left, record.Keys), nil
}

// ttlResponse converts the lessor's response, which may be nil for a lease that does not exist.
func ttlResponse(header *etcdserverpb.ResponseHeader, id int64, left *leasepb.TimeToLiveResponse, keys [][]byte) *etcdserverpb.LeaseTimeToLiveResponse {
	if left == nil || left.RemainingMs[0] < 0 {
		return &etcdserverpb.LeaseTimeToLiveResponse{Header: header, ID: id, TTL: -1}
	}
	seconds := left.RemainingMs[0] / time.Second.Milliseconds()
	return &etcdserverpb.LeaseTimeToLiveResponse{Header: header, ID: id, TTL: seconds, GrantedTTL: left.Granted[0], Keys: keys}
}

// record reads a lease from a store, linearizably, and adds a header. GrantedTTL is 0 if the lease does not exist.
func (s *Server) record(ctx context.Context, r *etcdserverpb.LeaseTimeToLiveRequest) (*etcdserverpb.LeaseTimeToLiveResponse, error) {
	at, term, err := s.Index.Wait(ctx)
	if err != nil {
		return nil, err
	}
	body, err := proto.Marshal(r)
	if err != nil {
		return nil, err
	}
	result, err := s.Reader.Read(ctx, &storepb.ReadRequest{Kind: storepb.ReadRequest_LEASE, Body: body},
		store.FloorAt(at, s.Edge.Floor.Revision()))
	s.Edge.Floor.RaiseTerm(uint64(term))
	missing := result.ReadResult != nil && errors.Is(err, rpctypes.ErrGRPCLeaseNotFound) // the body is then empty
	if err != nil && !missing {
		return nil, err
	}
	record := &etcdserverpb.LeaseTimeToLiveResponse{}
	err = proto.Unmarshal(result.Body, record)
	record.Header = s.Edge.Header(result.Revision, uint64(result.Term))
	return record, err
}

// LeaseLeases lists leases, the soonest to expire first.
func (s *Server) LeaseLeases(ctx context.Context, _ *etcdserverpb.LeaseLeasesRequest) (*etcdserverpb.LeaseLeasesResponse, error) {
	header, err := s.Edge.Current(ctx, s.Reader)
	if err != nil {
		return nil, err
	}
	limited, cancel := s.Edge.Limit(ctx)
	defer cancel()
	// earlier has the gateways' leases that are revoked during the call, and later has those that are granted during it.
	earlier, err := s.Internal(limited, logid.ID{})
	if err != nil {
		return nil, rpc.ReadError(ctx, err)
	}
	list, err := atPrimary(limited, s.Renewer, 0, func(ctx context.Context, c leasepb.LessorClient) (*leasepb.ListResponse, error) {
		return c.List(ctx, &leasepb.ListRequest{})
	})
	if err != nil {
		return nil, rpc.ReadError(ctx, err)
	}
	resp := &etcdserverpb.LeaseLeasesResponse{Header: header}
	later, err := s.currentInternal(limited)
	if err != nil {
		return nil, rpc.ReadError(ctx, err)
	}
	ids := slices.DeleteFunc(list.Ids, func(id int64) bool { return slices.Contains(earlier, id) || slices.Contains(later, id) })
	if err := s.authorizeAll(ctx, ids); err != nil {
		return nil, err
	}
	for _, id := range ids {
		resp.Leases = append(resp.Leases, &etcdserverpb.LeaseStatus{ID: id})
	}
	return resp, nil
}

// currentInternal returns the gateways' leases from a store that has applied all committed entries.
func (s *Server) currentInternal(ctx context.Context) ([]int64, error) {
	at, _, err := s.Index.Wait(ctx)
	if err == nil {
		_, err = s.Edge.Reach(ctx, s.Reader, at)
	}
	if err != nil {
		return nil, err
	}
	return s.Internal(ctx, at)
}

// authorizingMax leases are asked about at a time. For a user who is not root each takes a read
// at a store, and those that come together share a message.
const authorizingMax = 256

func (s *Server) authorizeAll(ctx context.Context, ids []int64) error {
	all, ctx := errgroup.WithContext(ctx)
	for some := range slices.Chunk(ids, len(ids)/authorizingMax+1) {
		all.Go(func() error {
			for _, id := range some {
				err := s.Authorize(ctx, id, false)
				if err != nil {
					return err
				}
			}
			return nil
		})
	}
	return all.Wait()
}
