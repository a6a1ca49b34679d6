package rpc

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/commands"
	"github.com/quartet-kv/quartet/services/store"
)

// applyQuota runs while a store reports that its quota is nearly used up. It delays puts and transactions, and then
// refuses a command that adds data if the quota is exceeded.
func (p *Proposals) applyQuota(ctx context.Context, delay, limit time.Duration, kind logpb.Command_Kind, body []byte) error {
	delayed, limited := commands.Quota(kind, body)
	if delayed {
		err := clock.Sleep(ctx, delay)
		if err != nil {
			return err
		}
	}
	if !limited {
		return nil
	}
	if limit > 0 {
		bounded, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		ctx = bounded
	}
	return p.checkQuota(ctx)
}

// checkQuota fails with etcd's error if a store's data exceeds its quota. As in etcd, the refusal raises the NOSPACE alarm.
// The read is linearizable, so a write that follows a compaction sees the freed space.
func (p *Proposals) checkQuota(ctx context.Context) error {
	alarm := &etcdserverpb.AlarmRequest{Alarm: etcdserverpb.AlarmType_NOSPACE}
	body, err := proto.Marshal(alarm)
	if err != nil {
		return err
	}
	at, _, err := p.index.Wait(ctx)
	if err != nil {
		return err
	}
	result, err := p.reader.Read(ctx, &storepb.ReadRequest{Kind: storepb.ReadRequest_ALARMS, Body: body}, store.FloorAt(at, 0))
	if err != nil || result.OverQuota == 0 {
		return err
	}
	var raised etcdserverpb.AlarmResponse
	err = proto.Unmarshal(result.Body, &raised)
	if err != nil {
		return err
	}
	if len(raised.Alarms) > 0 {
		return rpctypes.ErrGRPCNoSpace
	}
	alarm.Action, alarm.MemberID = etcdserverpb.AlarmRequest_ACTIVATE, result.OverQuota
	body, err = proto.Marshal(alarm)
	if err != nil {
		return err
	}
	// The gateway is the caller, because only an admin may raise an alarm. After a failure, the next write tries again.
	_, _ = p.session.Propose(auth.WithCaller(ctx, auth.Caller{}), logpb.Command_ALARM, body)
	return rpctypes.ErrGRPCNoSpace
}
