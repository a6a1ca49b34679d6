// Package maintenance implements etcd's Maintenance service. Status, hashes, defragmentation and leadership transfer
// apply to the consensusd and the store of the member that the gateway is bound to. Snapshots and alarms apply to the
// whole cluster.
package maintenance

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/coreos/go-semver/semver"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// Directory reaches the daemons of a member.
type Directory interface {
	members.Directory
	Consensus(member uint64) (consensuspb.ConsensusClient, error)
	StoreBulk(member uint64) (storepb.StoreClient, error)
}

// Deps is what the service asks.
type Deps struct {
	Edge      *rpc.Edge
	Directory Directory
	Reader    rpc.Reader
	Session   rpc.Proposer
	Index     rpc.ReadIndexer
	// LeaderIndex needs only a reachable leader. Index also fails if the gateway reaches no majority.
	LeaderIndex rpc.ReadIndexer
	// Version and StorageVersion are those that the gateway reports.
	Version        string
	StorageVersion string
}

// Server is the Maintenance service.
type Server struct {
	Deps
	listed listedAlarms
	etcdserverpb.UnimplementedMaintenanceServer
}

// New returns the service.
func New(d Deps) *Server { return &Server{Deps: d} }

// Hash answers with the hash of the member's keys at the current revision.
func (s *Server) Hash(ctx context.Context, _ *etcdserverpb.HashRequest) (*etcdserverpb.HashResponse, error) {
	h, err := s.hash(ctx, 0)
	if err != nil {
		return nil, err
	}
	return &etcdserverpb.HashResponse{Header: s.Edge.Header(h.Revision, 0), Hash: h.Hash}, nil
}

// HashKV answers with the hash of the member's keys at a revision, 0 being the
// current one. As in etcd, a compaction at a revision does not change the response for that
// revision, which goes on to report the previous compact revision.
func (s *Server) HashKV(ctx context.Context, r *etcdserverpb.HashKVRequest) (*etcdserverpb.HashKVResponse, error) {
	h, err := s.hash(ctx, r.Revision)
	if err != nil {
		return nil, err
	}
	return &etcdserverpb.HashKVResponse{
		Header:          s.Edge.Header(h.Revision, 0),
		Hash:            h.Hash,
		CompactRevision: h.CompactRevision,
		HashRevision:    h.HashRevision,
	}, nil
}

// hash returns the hash of the member's store at a revision, once that store has caught up.
func (s *Server) hash(ctx context.Context, revision int64) (*storepb.HashResponse, error) {
	const hashMax = 15 * time.Minute // all keys are read
	limited, cancel := context.WithTimeout(ctx, hashMax)
	defer cancel()
	member := s.Edge.Identity().MemberID
	err := s.catchUp(ctx, member)
	if err != nil {
		return nil, err
	}
	client, err := s.Directory.Store(member)
	if err != nil {
		return nil, s.storeError(ctx, member, err)
	}
	h, err := client.Hash(limited, &storepb.HashRequest{Revision: revision, BeforeCompaction: true})
	return h, s.storeError(ctx, member, err)
}

// MoveLeader transfers the leadership to another voter. As etcd accepts it only at the leader, the gateway must be bound
// to the leader. A target that is down is refused, because the attempt would only delay writes. The response has no header.
func (s *Server) MoveLeader(ctx context.Context, r *etcdserverpb.MoveLeaderRequest) (*etcdserverpb.MoveLeaderResponse, error) {
	self := s.Edge.Identity().MemberID
	view := s.Directory.View()
	if view.Leader != self {
		return nil, rpctypes.ErrGRPCNotLeader
	}
	target, known := view.Member(r.TargetID)
	if known && !target.Learner && !target.Reachable {
		return nil, s.unavailable("consensusd", r.TargetID, "it cannot become the leader")
	}
	limited, cancel := s.Edge.Limit(ctx)
	defer cancel()
	client, err := s.Directory.Members(self)
	if err == nil {
		_, err = client.MoveLeader(limited, &consensuspb.MoveLeaderRequest{Target: r.TargetID})
	}
	if errors.Is(err, errs.ErrNotLeader) { // it has changed by itself
		return nil, rpctypes.ErrGRPCNotLeader
	}
	if err != nil {
		return nil, rpc.ReadError(ctx, err)
	}
	return &etcdserverpb.MoveLeaderResponse{}, nil
}

// Defragment makes the member's store release the space that it no longer needs. The store does that in the background,
// so the call returns at once.
func (s *Server) Defragment(ctx context.Context, _ *etcdserverpb.DefragmentRequest) (*etcdserverpb.DefragmentResponse, error) {
	limited, cancel := s.Edge.Limit(ctx)
	defer cancel()
	member := s.Edge.Identity().MemberID
	client, err := s.Directory.Store(member)
	if err == nil {
		_, err = client.Reclaim(limited, &storepb.ReclaimRequest{})
	}
	if err != nil {
		return nil, s.storeError(ctx, member, err)
	}
	return &etcdserverpb.DefragmentResponse{}, nil
}

// Downgrade says which version a cluster could go back to, the one before. There is none
// in flight, ever: Quartet writes nothing that an older etcd would read, so ENABLE is a
// named difference.
func (s *Server) Downgrade(ctx context.Context, r *etcdserverpb.DowngradeRequest) (*etcdserverpb.DowngradeResponse, error) {
	if r.Action != etcdserverpb.DowngradeRequest_CANCEL {
		if err := s.checkDowngrade(r.Version); err != nil {
			return nil, err
		}
	}
	switch r.Action {
	case etcdserverpb.DowngradeRequest_CANCEL, etcdserverpb.DowngradeRequest_VALIDATE:
	case etcdserverpb.DowngradeRequest_ENABLE:
		return nil, status.Error(codes.Unimplemented, "downgrade is not supported because etcd cannot read Quartet's data directory; save a snapshot and restore it with the older etcd")
	default:
		return nil, rpctypes.ErrGRPCWrongDowngradeVersionFormat // etcd has no words for it
	}
	header, err := s.Edge.Current(ctx, s.Reader)
	if err != nil {
		return nil, err
	}
	return &etcdserverpb.DowngradeResponse{Header: header, Version: majorMinor(s.StorageVersion)}, nil
}

// checkDowngrade takes "3.6" and "3.6.0" for one minor version below 3.7.
func (s *Server) checkDowngrade(target string) error {
	v, err := semver.NewVersion(target)
	if err != nil {
		v, err = semver.NewVersion(target + ".0")
	}
	if err != nil {
		return rpctypes.ErrGRPCWrongDowngradeVersionFormat
	}
	if majorMinor(s.StorageVersion) != fmt.Sprintf("%d.%d", v.Major, v.Minor+1) {
		return rpctypes.ErrGRPCInvalidDowngradeTargetVersion
	}
	return nil
}

// majorMinor is 3.7 of 3.7.0.
func majorMinor(version string) string { return version[:strings.LastIndexByte(version, '.')] }
