package migrate

import (
	"context"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// FreezeID is the member ID of the alarm that freezes the source. etcdctl prints member IDs of alarms in decimal,
// where this ID is easy to recognize.
const FreezeID = 4444444444

// ErrCorrupt reports a CORRUPT alarm that Freeze did not activate.
var ErrCorrupt = errors.New("the source has a CORRUPT alarm that is not a cut-over")

// Freeze makes the source refuse all changes of keys and leases, and returns its final revision.
// Freezing a frozen source changes nothing.
func Freeze(ctx context.Context, client *clientv3.Client) (revision int64, err error) {
	// etcd 3.4 accepts alarms from any client. Without this read, a caller without permissions would freeze the
	// source and then get an error.
	if _, err := client.Get(ctx, probeKey, clientv3.WithCountOnly()); err != nil {
		return 0, fmt.Errorf("read from the source: %w", err)
	}
	alarms, err := client.AlarmList(ctx)
	if err != nil {
		return 0, fmt.Errorf("list the alarms: %w", err)
	}
	if _, err := isFrozen(alarms.Alarms); err != nil {
		return 0, err
	}
	_, err = setFreeze(ctx, client, pb.AlarmRequest_ACTIVATE)
	if err != nil {
		return 0, fmt.Errorf("activate the alarm (the source may be frozen nevertheless; repeat the cut-over or abort it): %w", err)
	}
	resp, err := client.Get(ctx, probeKey, clientv3.WithCountOnly())
	if err != nil {
		return 0, fmt.Errorf("the source is frozen, but reading its revision failed: %w", err)
	}
	return resp.Header.Revision, nil
}

// Unfreeze deactivates the alarm of Freeze and no other. It reports whether the source was frozen.
func Unfreeze(ctx context.Context, client *clientv3.Client) (wasFrozen bool, err error) {
	resp, err := setFreeze(ctx, client, pb.AlarmRequest_DEACTIVATE)
	if err != nil {
		return false, fmt.Errorf("deactivate the alarm: %w", err)
	}
	return len(resp.Alarms) > 0, nil
}

func setFreeze(ctx context.Context, client *clientv3.Client, action pb.AlarmRequest_AlarmAction) (*pb.AlarmResponse, error) {
	req := &pb.AlarmRequest{Action: action, MemberID: FreezeID, Alarm: pb.AlarmType_CORRUPT}
	return clientv3.RetryMaintenanceClient(client, client.ActiveConnection()).Alarm(ctx, req)
}

// isFrozen reports whether the alarms include that of Freeze. Any other CORRUPT alarm is an error.
func isFrozen(alarms []*pb.AlarmMember) (frozen bool, err error) {
	for _, a := range alarms {
		if a.Alarm != pb.AlarmType_CORRUPT {
			continue
		}
		if a.MemberID != FreezeID {
			return false, fmt.Errorf("%w: repair member %x first", ErrCorrupt, a.MemberID)
		}
		frozen = true
	}
	return frozen, nil
}
