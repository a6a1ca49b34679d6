package apply

import (
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// applyAlarm raises or lowers one member's alarm. What is so already stays, and
// lowering an alarm that is not raised is no error.
func (m *Machine) applyAlarm(body []byte) (result, error) {
	var req etcdserverpb.AlarmRequest
	if err := proto.Unmarshal(body, &req); err != nil {
		return refused(errMalformedBody)
	}
	a := row.Alarm{Member: req.MemberID, Type: int32(req.Alarm)}
	at, found := slices.BinarySearchFunc(m.meta.Alarms, a, mvcc.CompareAlarms)
	answer := &etcdserverpb.AlarmResponse{}
	switch req.Action {
	case etcdserverpb.AlarmRequest_ACTIVATE:
		if req.Alarm == etcdserverpb.AlarmType_NONE {
			return result{}, nil
		}
		if !found {
			m.meta.Alarms = slices.Insert(slices.Clone(m.meta.Alarms), at, a)
		}
	case etcdserverpb.AlarmRequest_DEACTIVATE:
		if !found && req.Alarm == etcdserverpb.AlarmType_CORRUPT { // as clients see a fenced one
			a.Type = int32(mvcc.Fenced)
			at, found = slices.BinarySearchFunc(m.meta.Alarms, a, mvcc.CompareAlarms)
		}
		if !found {
			return result{}, nil
		}
		m.meta.Alarms = slices.Delete(slices.Clone(m.meta.Alarms), at, at+1)
	default:
		return refused(errMalformedBody)
	}
	answer.Alarms = []*etcdserverpb.AlarmMember{{MemberID: a.Member, Alarm: req.Alarm}}
	response, err := proto.MarshalOptions{Deterministic: true}.Marshal(answer)
	return result{body: response}, err
}

func (m *Machine) raised(t etcdserverpb.AlarmType) bool {
	return slices.ContainsFunc(m.meta.Alarms, func(a row.Alarm) bool { return a.Type == int32(t) })
}

// alarmed is why an alarm forbids commands of a kind; transactions are looked
// into by applyTxn. Without space only what takes some is refused. In a corrupt
// cluster nothing may change keys or leases.
func (m *Machine) alarmed(kind logpb.Command_Kind) error {
	if len(m.meta.Alarms) == 0 {
		return nil
	}
	switch kind {
	case logpb.Command_PUT, logpb.Command_LEASE_GRANT:
		if m.raised(etcdserverpb.AlarmType_CORRUPT) {
			return rpctypes.ErrGRPCCorrupt
		}
		if m.raised(etcdserverpb.AlarmType_NOSPACE) {
			return rpctypes.ErrGRPCNoSpace
		}
	case logpb.Command_DELETE_RANGE, logpb.Command_TXN, logpb.Command_COMPACT, logpb.Command_LEASE_REVOKE, logpb.Command_LEASE_EXPIRE:
		if m.raised(etcdserverpb.AlarmType_CORRUPT) {
			return rpctypes.ErrGRPCCorrupt
		}
	}
	return nil
}
