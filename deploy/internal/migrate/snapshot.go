package migrate

import (
	"context"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/follow"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/progress"
)

// downloadsMax limits the downloads of one snapshot. Waiting for an unavailable source does not count.
const downloadsMax = 3

// savedSnapshot describes a snapshot file.
type savedSnapshot struct {
	position follow.Position
	serial   follow.AuthSerial
	// address is that of the member that sent the snapshot.
	address string
}

// snapshot saves a snapshot of the lowest member at path.
func (s *source) snapshot(ctx context.Context, path string, report progress.Func) (saved savedSnapshot, err error) {
	for downloads := 1; ; downloads++ {
		if saved.address, err = s.snapshotAddress(ctx); err != nil {
			return saved, err
		}
		if saved.position, err = s.Snapshot(ctx, saved.address, path, report); err == nil {
			saved.serial, err = follow.AuthSerialInFile(path)
			return saved, err
		}
		if !IsUnavailable(err) || downloads == downloadsMax {
			return saved, err
		}
		s.log.Warn("downloading a snapshot failed; retrying", "error", err)
		if err := clock.Sleep(ctx, time.Duration(downloads)*time.Second); err != nil {
			return saved, err
		}
	}
}

// snapshotAddress waits until the source is available, and returns the address of the lowest member.
func (s *source) snapshotAddress(ctx context.Context) (address string, err error) {
	err = s.retry(ctx, "choose a member for the snapshot", func() error {
		member, err := s.lowestMember(ctx)
		address = member.address
		return err
	})
	return address, err
}
