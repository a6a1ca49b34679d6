package members

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// AutoPromote is the key of a call's metadata that makes MemberAdd add a learner
// which becomes a voter by itself; etcd's request has no field for it.
const AutoPromote = "quartet-auto-promote"

// MemberAdd adds a member that is to be started afterwards.
func (s *Server) MemberAdd(ctx context.Context, r *etcdserverpb.MemberAddRequest) (*etcdserverpb.MemberAddResponse, error) {
	urls, err := parsePeerURLs(r.PeerURLs)
	if err != nil {
		return nil, s.invalidURLsError(0, r.PeerURLs)
	}
	if err := s.Admin(ctx); err != nil { // after the URLs, as in etcd
		return nil, err
	}
	req := &consensuspb.AddMemberRequest{
		PeerUrls: urls, Learner: r.IsLearner, Time: time.Now().Unix(),
		AutoPromote: len(metadata.ValueFromIncomingContext(ctx, AutoPromote)) > 0,
	}
	header, list, id, err := s.change(ctx, func(ctx context.Context, c consensuspb.MembersClient, _ bool) (*consensuspb.MembersResponse, error) {
		return c.AddMember(ctx, req)
	})
	if err != nil {
		return nil, err
	}
	resp := &etcdserverpb.MemberAddResponse{Header: header, Members: list}
	for _, m := range list {
		if m.ID == id {
			resp.Member = m
		}
	}
	return resp, nil
}

// MemberRemove removes a member for good.
func (s *Server) MemberRemove(ctx context.Context, r *etcdserverpb.MemberRemoveRequest) (*etcdserverpb.MemberRemoveResponse, error) {
	header, list, _, err := s.change(ctx, func(ctx context.Context, c consensuspb.MembersClient, again bool) (*consensuspb.MembersResponse, error) {
		return c.RemoveMember(ctx, &consensuspb.RemoveMemberRequest{Id: r.ID, Again: again})
	})
	if err != nil {
		return nil, err
	}
	return &etcdserverpb.MemberRemoveResponse{Header: header, Members: list}, nil
}

// MemberUpdate changes a member's peer URLs. As in etcd, that there is no such member is
// said first.
func (s *Server) MemberUpdate(ctx context.Context, r *etcdserverpb.MemberUpdateRequest) (*etcdserverpb.MemberUpdateResponse, error) {
	urls, err := parsePeerURLs(r.PeerURLs)
	if err != nil {
		if _, ok := s.Directory.View().Member(r.ID); !ok {
			return nil, rpctypes.ErrGRPCMemberNotFound
		}
		return nil, s.invalidURLsError(r.ID, r.PeerURLs)
	}
	header, list, _, err := s.change(ctx, func(ctx context.Context, c consensuspb.MembersClient, _ bool) (*consensuspb.MembersResponse, error) {
		return c.UpdateMember(ctx, &consensuspb.UpdateMemberRequest{Id: r.ID, PeerUrls: urls})
	})
	if err != nil {
		return nil, err
	}
	return &etcdserverpb.MemberUpdateResponse{Header: header, Members: list}, nil
}

// invalidURLsError returns the error for peer URLs that etcd's rules reject. The members of `quartet up`
// have such URLs, and a client that repeats one of them must get etcd's error for a URL in use.
func (s *Server) invalidURLsError(member uint64, urls []string) error {
	for _, m := range s.Directory.View().Members {
		if m.Id != member && slices.ContainsFunc(urls, func(u string) bool { return slices.Contains(m.PeerUrls, u) }) {
			return rpctypes.ErrGRPCPeerURLExist
		}
	}
	return rpctypes.ErrGRPCMemberBadURLs
}

// MemberPromote makes a voter of a learner that is in sync.
func (s *Server) MemberPromote(ctx context.Context, r *etcdserverpb.MemberPromoteRequest) (*etcdserverpb.MemberPromoteResponse, error) {
	header, list, _, err := s.change(ctx, func(ctx context.Context, c consensuspb.MembersClient, again bool) (*consensuspb.MembersResponse, error) {
		return c.PromoteMember(ctx, &consensuspb.PromoteMemberRequest{Id: r.ID, Again: again})
	})
	if err != nil {
		return nil, err
	}
	return &etcdserverpb.MemberPromoteResponse{Header: header, Members: list}, nil
}

// question is one that only the leader answers; again tells that it was asked
// before and the answer did not come.
type question func(ctx context.Context, leader consensuspb.MembersClient, again bool) (*consensuspb.MembersResponse, error)

// change asks the leader, and what it answers is how clients see the members.
func (s *Server) change(ctx context.Context, ask question) (*etcdserverpb.ResponseHeader, []*etcdserverpb.Member, uint64, error) {
	limited, cancel := s.Edge.Limit(ctx)
	defer cancel()
	r, err := s.askLeader(limited, ask)
	if err != nil {
		return nil, nil, 0, rpc.WriteError(err)
	}
	s.Edge.Floor.RaiseTerm(r.Term)
	s.awaitDirectory(limited, r.MembersIndex)
	return s.Edge.Header(0, r.Term), s.list(limited, r.Members), r.Id, nil
}

// askRetry is how long to wait for a change of leader before the same one is
// asked again.
const askRetry = 100 * time.Millisecond

// askLeader asks whoever leads until there is an answer, as a leader may go
// while it is asked.
func (s *Server) askLeader(ctx context.Context, ask question) (*consensuspb.MembersResponse, error) {
	for again := false; ; {
		changed := s.Directory.Changed()
		id := s.Directory.View().Leader
		leader, err := s.Directory.Members(id)
		if err == nil {
			at, cancel := s.Directory.AtLeader(ctx, id)
			r, failed := ask(at, leader, again)
			err, again = cmp.Or(context.Cause(at), failed), true
			cancel()
			if failed == nil {
				return r, nil
			}
		}
		if !passing(err) {
			return nil, err
		}
		if err := clock.SleepOrWake(ctx, askRetry, changed); err != nil {
			return nil, err
		}
	}
}

// passing tells whether an error is about who was asked, not about what.
func passing(err error) bool {
	if errors.Is(err, errs.ErrNotLeader) {
		return true
	}
	// What etcd itself calls unavailable is an answer.
	return status.Code(err) == codes.Unavailable && status.Code(errs.FromText(errs.Text(err))) == codes.Unknown
}

// directoryLagMax is how long the response to a change waits for the directory.
const directoryLagMax = time.Second

// awaitDirectory waits until the directory has the membership of a log index, so that a later serializable MemberList
// at this gateway includes the change. The change is committed, so a timeout is no error.
func (s *Server) awaitDirectory(ctx context.Context, membersIndex uint64) {
	ctx, cancel := context.WithTimeout(ctx, directoryLagMax)
	defer cancel()
	for {
		changed := s.Directory.Changed()
		if s.Directory.View().MembersIndex >= membersIndex {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
