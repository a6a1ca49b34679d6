package maintenance

import (
	"context"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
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
			return nil, rpc.WriteError(err)
		}
		if err := proto.Unmarshal(outcome.Body, resp); err != nil {
			return nil, err
		}
		disarmsNoSpace := r.Action == etcdserverpb.AlarmRequest_DEACTIVATE && r.Alarm == etcdserverpb.AlarmType_NOSPACE
		if disarmsNoSpace && s.listed.remove(r.MemberID) {
			resp.Alarms = []*etcdserverpb.AlarmMember{{MemberID: r.MemberID, Alarm: r.Alarm}}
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
		return nil, rpc.ReadError(ctx, err)
	}
	result, err := s.Reader.Read(limited, &storepb.ReadRequest{Kind: storepb.ReadRequest_ALARMS, Body: body},
		store.FloorAt(at, s.Edge.Floor.Revision()))
	if err != nil {
		return nil, rpc.ReadError(ctx, err)
	}
	if err := proto.Unmarshal(result.Body, resp); err != nil {
		return nil, err
	}
	s.listed.add(resp.Alarms)
	resp.Header = s.Edge.Header(result.Revision, uint64(term))
	return resp, nil
}

// listedAlarmsMax limits the size of listedAlarms.
const listedAlarmsMax = 64

// listedAlarms are the NOSPACE alarms that this gateway has listed and not yet disarmed. etcd keeps
// an alarm until it is disarmed, so a client that disarms a listed alarm expects it in the response.
// The gateway returns it there even if the alarm has cleared itself in between.
type listedAlarms struct {
	mu      sync.Mutex
	members []uint64 // oldest first
}

func (l *listedAlarms) add(alarms []*etcdserverpb.AlarmMember) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, a := range alarms {
		if a.Alarm == etcdserverpb.AlarmType_NOSPACE && !slices.Contains(l.members, a.MemberID) {
			l.members = append(l.members, a.MemberID)
		}
	}
	l.members = slices.Delete(l.members, 0, max(0, len(l.members)-listedAlarmsMax))
}

// remove reports whether the member's alarm was listed.
func (l *listedAlarms) remove(member uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.Index(l.members, member)
	if i >= 0 {
		l.members = slices.Delete(l.members, i, i+1)
	}
	return i >= 0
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
