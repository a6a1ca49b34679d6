package apply

import (
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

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
		if req.Alarm == etcdserverpb.AlarmType_NOSPACE {
			m.state.Grown.Store(false)
		}
	default:
		return refused(errMalformedBody)
	}
	answer.Alarms = []*etcdserverpb.AlarmMember{{MemberID: a.Member, Alarm: req.Alarm}}
	response, err := proto.MarshalOptions{Deterministic: true}.Marshal(answer)
	return result{body: response}, err
}

// raised reports whether any member has an alarm of a type.
func raised(alarms []row.Alarm, t etcdserverpb.AlarmType) bool {
	return slices.ContainsFunc(alarms, func(a row.Alarm) bool { return a.Type == int32(t) })
}

// alarmed returns the error with which the alarms refuse a kind of command, or nil. CORRUPT takes precedence.
func (k *kind) alarmed(alarms []row.Alarm) error {
	switch {
	case !k.despiteCorrupt && raised(alarms, etcdserverpb.AlarmType_CORRUPT):
		return rpctypes.ErrGRPCCorrupt
	case !k.despiteNoSpace && raised(alarms, etcdserverpb.AlarmType_NOSPACE):
		return rpctypes.ErrGRPCNoSpace
	}
	return nil
}
