package migrate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/follow"
)

const (
	// FreezeID starts the member ID of the alarm that freezes the source, in decimal as etcdctl prints it.
	// Release 0.2.0 used FreezeID as the whole ID.
	FreezeID = 4444444444
	// serialModulus selects the digits of a follow.AuthSerial that follow FreezeID.
	serialModulus = 1_000_000_000
)

var (
	// ErrCorrupt reports a CORRUPT alarm that Freeze did not activate.
	ErrCorrupt = errors.New("the source has a CORRUPT alarm that is not a cut-over")
	// errAmbiguousFreeze reports alarms that do not identify one state of the users and roles.
	errAmbiguousFreeze = errors.New(`the source was frozen by an older release or by two cut-overs at once; ` +
		`run "quartet migrate abort" and migrate all members again`)
)

// freezeAlarm is the member ID of an alarm of Freeze, or notFrozen. It records the users and roles that the
// source had before the freeze, so that migrations that were paused or start later agree on them.
type freezeAlarm uint64

const notFrozen freezeAlarm = 0

func alarmFor(serial follow.AuthSerial) freezeAlarm {
	return FreezeID*serialModulus + freezeAlarm(serial%serialModulus)
}

// Freeze makes the source refuse all changes of keys and leases, and returns its final revision.
// Freezing a frozen source changes nothing. c must have a DialTimeout.
func Freeze(ctx context.Context, c clientv3.Config, log *slog.Logger) (revision int64, err error) {
	s, err := connect(ctx, c, log)
	if err != nil {
		return 0, fmt.Errorf("connect to the source: %w", err)
	}
	defer s.close()
	alarm, err := s.frozen(ctx)
	if err != nil {
		return 0, err
	}
	if alarm == notFrozen {
		serial, err := s.authSerial(ctx)
		if err != nil {
			return 0, err
		}
		alarm = alarmFor(serial)
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if err := setAlarm(ctx, s.Client(), pb.AlarmRequest_ACTIVATE, uint64(alarm)); err != nil {
		return 0, fmt.Errorf("activate the alarm (the source may be frozen nevertheless; repeat the cut-over or abort it): %w", err)
	}
	if revision, err = s.Revision(ctx); err != nil {
		return 0, fmt.Errorf("the source is frozen, but reading its revision failed: %w", err)
	}
	return revision, nil
}

// authSerial reads the current serial, if necessary from a temporary snapshot.
func (s *source) authSerial(ctx context.Context) (serial follow.AuthSerial, err error) {
	known := false
	err = s.call(ctx, "read the users and roles", func(ctx context.Context) (err error) {
		serial, known, err = s.AuthSerial(ctx)
		return err
	})
	if known || err != nil {
		return serial, err
	}
	dir, err := os.MkdirTemp("", "quartet-cut-over-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	s.log.Info("reading the users and roles from a snapshot before the freeze", "dir", dir)
	saved, err := s.snapshot(ctx, filepath.Join(dir, snapshotEntry), nil)
	return saved.serial, err
}

// Unfreeze deactivates the alarms of Freeze and no others. It reports whether the source was frozen.
func Unfreeze(ctx context.Context, client *clientv3.Client) (wasFrozen bool, err error) {
	resp, err := client.AlarmList(ctx)
	if err != nil {
		return false, fmt.Errorf("list the alarms: %w", err)
	}
	for _, a := range resp.Alarms {
		if a.Alarm != pb.AlarmType_CORRUPT || !isFreezeID(a.MemberID) {
			continue
		}
		if err := setAlarm(ctx, client, pb.AlarmRequest_DEACTIVATE, a.MemberID); err != nil {
			return false, fmt.Errorf("deactivate the alarm (the request may take effect nevertheless; repeat the abort): %w", err)
		}
		wasFrozen = true
	}
	return wasFrozen, nil
}

// setAlarm sends one request. It avoids the retries of clientv3, because an abandoned attempt could take effect after the
// command has succeeded, and so reverse a later cut-over or abort.
func setAlarm(ctx context.Context, client *clientv3.Client, action pb.AlarmRequest_AlarmAction, id uint64) error {
	req := &pb.AlarmRequest{Action: action, MemberID: id, Alarm: pb.AlarmType_CORRUPT}
	_, err := pb.NewMaintenanceClient(client.ActiveConnection()).Alarm(ctx, req)
	return err
}

func isFreezeID(id uint64) bool { return id == FreezeID || id/serialModulus == FreezeID }

// findFreeze returns the alarm of Freeze. Any other CORRUPT alarm is an error.
func findFreeze(alarms []*pb.AlarmMember) (found freezeAlarm, err error) {
	for _, a := range alarms {
		switch {
		case a.Alarm != pb.AlarmType_CORRUPT:
		case !isFreezeID(a.MemberID):
			return notFrozen, fmt.Errorf("%w: repair member %x first", ErrCorrupt, a.MemberID)
		case a.MemberID == FreezeID || found != notFrozen:
			return notFrozen, errAmbiguousFreeze
		default:
			found = freezeAlarm(a.MemberID)
		}
	}
	return found, nil
}
