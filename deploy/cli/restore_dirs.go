package cli

import (
	"context"
	"errors"
	"slices"
	"syscall"

	"github.com/quartet-kv/quartet/deploy/internal/staging"
	"github.com/quartet-kv/quartet/services/datadir"
)

// fillDataDirs calls fill with a work directory for each data directory, and then publishes all of them. After a kill,
// an interruption or a failed write, the data directories refuse a start until a restore succeeds. Other failures leave
// the directories as they were.
func fillDataDirs(ctx context.Context, dirs []string, fill func(work []string) error) (err error) {
	var claimed []*staging.Dir
	var work []string
	for _, dir := range dirs {
		var d *staging.Dir
		if d, err = staging.Claim(dir, datadir.UnfinishedRestore); err != nil {
			break
		}
		defer d.Close()
		claimed, work = append(claimed, d), append(work, d.Work)
	}
	if err == nil {
		err = fill(work)
	}
	if err != nil {
		keep := ctx.Err() != nil || isFailedWrite(err)
		for _, d := range slices.Backward(claimed) {
			if err = errors.Join(err, d.Clear()); !keep {
				d.Withdraw()
			}
		}
		return err
	}
	for _, d := range claimed {
		if err := d.Publish(); err != nil {
			return err
		}
	}
	return nil
}

func isFailedWrite(err error) bool {
	errno, _ := errors.AsType[syscall.Errno](err)
	return slices.Contains([]syscall.Errno{syscall.ENOSPC, syscall.EDQUOT, syscall.EFBIG, syscall.EIO}, errno)
}
