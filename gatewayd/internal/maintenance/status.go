package maintenance

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

// noQuotaBytes is the quota that Status reports if there is none. etcd never reports 0, and scripts divide by the quota.
// The value exceeds any store, and a script can multiply it by a percentage without an overflow.
const noQuotaBytes = 1 << 50

// askMax limits the requests behind a Status, so that it responds soon if the member is down.
const askMax = time.Second

// Status describes the gateway's member. It needs neither a leader nor a running member: the response omits what is
// unknown, and lists the failed requests in its errors.
func (s *Server) Status(ctx context.Context, _ *etcdserverpb.StatusRequest) (*etcdserverpb.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	resp := &etcdserverpb.StatusResponse{
		Version:        s.Version,
		StorageVersion: s.StorageVersion,
		DowngradeInfo:  &etcdserverpb.DowngradeInfo{},
	}
	asked := make(chan error, 1)
	var kept *storepb.Status
	go func() {
		var err error
		kept, err = s.storeStatus(ctx)
		asked <- err
	}()
	ordered, err := s.consensusStatus(ctx)
	if err != nil {
		resp.Errors = append(resp.Errors, "status request to consensusd failed: "+status.Convert(err).Message())
	}
	if err := <-asked; err != nil {
		resp.Errors = append(resp.Errors, "status request to stored failed: "+status.Convert(err).Message())
	}
	s.fill(resp, ordered, kept)
	return resp, nil
}

// fill completes resp from the statuses of the member's consensusd and store. Either status may be nil.
func (s *Server) fill(resp *etcdserverpb.StatusResponse, ordered *consensuspb.Status, kept *storepb.Status) {
	view := s.Directory.View()
	id := s.Edge.Identity().MemberID
	resp.Leader = view.Leader
	if ordered != nil {
		resp.Leader = ordered.Leader
		resp.RaftIndex = ordered.Commit
		resp.IsLearner = ordered.Role == consensuspb.Status_LEARNER
	} else if m, ok := view.Member(id); ok {
		resp.IsLearner = m.Learner
	}
	resp.RaftAppliedIndex = kept.GetApplied().GetIndex()
	// The store may have applied past the commit index that was asked before.
	resp.RaftIndex = max(resp.RaftIndex, resp.RaftAppliedIndex)
	// etcd never reports 0 bytes in use. JSON would omit the field, and scripts divide by it.
	resp.DbSizeInUse = max(kept.GetDataBytes(), 1)
	// Compressed files can be smaller than the usage, but etcd's users compare this size with the quota.
	resp.DbSize = max(kept.GetDiskBytes(), resp.DbSizeInUse)
	resp.DbSizeQuota = kept.GetQuotaBytes()
	if resp.DbSizeQuota <= 0 {
		resp.DbSizeQuota = noQuotaBytes
	}
	for _, a := range kept.GetAlarms() {
		resp.Errors = append(resp.Errors, fmt.Sprintf("memberID:%d alarm:%s", a.Member, etcdserverpb.AlarmType(a.Type)))
	}
	if kept.GetFenced() != "" {
		// The cause can quote keys, and the caller may not be authenticated.
		resp.Errors = append(resp.Errors, "the store is fenced, and its log gives the cause; if no other member has a healthy store, "+
			"stop the member and run quartet store salvage, or restore a snapshot")
	}
	// A store's status can lag behind its responses. But the gateway of a member may have its highest revision from another
	// member's store, and operators compare this field to find the member with the latest data.
	revision := max(kept.GetRevision(), 1) // the revision of an empty store; etcd never reports 0
	serves := kept != nil && !kept.Filling && kept.Fenced == "" && !view.StoreEjected(id)
	if serves || view.Local == 0 {
		revision = max(revision, s.Edge.Floor.Revision())
	}
	resp.Header = s.Edge.Header(revision, max(ordered.GetTerm(), uint64(view.Term)))
	resp.RaftTerm = resp.Header.RaftTerm
	if resp.Leader == 0 {
		resp.Errors = append([]string{status.Convert(rpctypes.ErrGRPCNoLeader).Message()}, resp.Errors...)
	}
}

func (s *Server) consensusStatus(ctx context.Context) (*consensuspb.Status, error) {
	client, err := s.Directory.Consensus(s.Edge.Identity().MemberID)
	if err != nil {
		return nil, err
	}
	return client.GetStatus(ctx, &consensuspb.GetStatusRequest{Brief: true})
}

func (s *Server) storeStatus(ctx context.Context) (*storepb.Status, error) {
	client, err := s.Directory.Store(s.Edge.Identity().MemberID)
	if err != nil {
		return nil, err
	}
	return client.GetStatus(ctx, &storepb.GetStatusRequest{})
}
