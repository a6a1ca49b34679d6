package maintenance

import (
	"context"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/edge"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/store"
)

// Alarm lists the raised alarms, or raises or lowers one: it is part of the state,
// the same for every member.
func (s *Server) Alarm(ctx context.Context, r *etcdserverpb.AlarmRequest) (*etcdserverpb.AlarmResponse, error) {
	body, err := proto.Marshal(r)
	if err != nil {
		return nil, err
	}
	limited, cancel := s.Edge.Limit(ctx)
	defer cancel()
	resp := &etcdserverpb.AlarmResponse{}
	if r.Action != etcdserverpb.AlarmRequest_GET {
		outcome, err := s.Session.Propose(limited, logpb.Command_ALARM, body)
		if err != nil {
			return nil, edge.WriteError(err)
		}
		if err := proto.Unmarshal(outcome.Body, resp); err != nil {
			return nil, err
		}
		resp.Header = s.Edge.Header(outcome.Revision, 0)
		return resp, nil
	}
	if own := s.LastStoreFenced(limited); own != nil {
		for _, a := range own.Alarms {
			if alarm := etcdserverpb.AlarmType(a.Type); r.Alarm == etcdserverpb.AlarmType_NONE || r.Alarm == alarm {
				resp.Alarms = append(resp.Alarms, &etcdserverpb.AlarmMember{MemberID: a.Member, Alarm: alarm})
			}
		}
		resp.Header = s.Edge.Header(s.Edge.Floor.Revision(), 0)
		return resp, nil
	}
	at, term, err := s.Index.Wait(limited)
	if err != nil {
		return nil, edge.ReadError(ctx, err)
	}
	result, err := s.Reader.Read(limited, &storepb.ReadRequest{Kind: storepb.ReadRequest_ALARMS, Body: body},
		store.Floor{Index: at.Index, Epoch: at.Epoch, Revision: s.Edge.Floor.Revision()})
	if err != nil {
		return nil, edge.ReadError(ctx, err)
	}
	if err := proto.Unmarshal(result.Body, resp); err != nil {
		return nil, err
	}
	resp.Header = s.Edge.Header(result.Revision, uint64(term))
	return resp, nil
}

// LastStoreFenced returns the status of the member's store if that store is fenced and no voter has
// a healthy one. No store can list the alarms then, as in a cluster of one member.
func (s *Server) LastStoreFenced(ctx context.Context) *storepb.Status {
	if m, _ := s.Directory.View().Member(s.Edge.Identity().MemberID); m.StoreEjected {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	if own, err := s.storeStatus(ctx); err == nil && own.Fenced != "" {
		return own
	}
	return nil
}
