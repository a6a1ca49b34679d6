package restore

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/quartet-kv/quartet/deploy/internal/backup"
)

// MemberName returns the Backup.Member of a restore into dir, or "" if that restore creates the whole cluster.
func (o Options) MemberName(name, dir string) string {
	switch {
	case o.Seed != nil && len(o.Seed.Members) == 1:
		return ""
	case o.Seed != nil:
		return name
	}
	host, _ := os.Hostname() // either part suffices if the other is unknown
	dir, _ = filepath.Abs(dir)
	return host + ":" + dir
}

// settleBump chooses the bump once for all directories of a command, or checks the user's bump. It adds a warning to r
// if the bump may be too small, or may differ from that of the other members.
func (o *Backup) settleBump(ctx context.Context, plan *backup.Plan, r *backup.Restored) {
	if o.bumpSettled || o.BumpGiven && o.Store.Bump == 0 {
		return
	}
	o.bumpSettled = true
	b, err := plan.ChooseBump(ctx, *r, o.Member)
	if err != nil {
		r.Warnings = append(r.Warnings, fmt.Errorf("%w; the revision may not exceed those of earlier restores", err))
	}
	switch {
	case o.BumpGiven:
		safe := backup.BumpAbove(r.Revision, b.Highest)
		tooSmall := r.Revision+o.Store.Bump <= b.Highest || safe > max(o.Store.Bump, backup.BumpStep)
		if tooSmall && (!b.Shared || b.Amount != o.Store.Bump) {
			r.Warnings = append(r.Warnings, fmt.Errorf("another history or restore reached revision %d, so its watchers can miss changes; "+
				"if you are replacing a cluster that served that revision, restore all members with --bump-revision=%d", b.Highest, safe))
		}
	case o.toSnapshot:
		if o.advisedBump = b.Amount; b.Amount > backup.BumpStep {
			r.Warnings = append(r.Warnings, fmt.Errorf("another history or restore reached revision %d; restore the snapshot with --bump-revision=%d", b.Highest, b.Amount))
		}
	case b.Repeated:
		o.Store.Bump = b.Amount
		r.Warnings = append(r.Warnings, fmt.Errorf("other members were already restored to this state with a lower bump, so this member "+
			"cannot join them; to join them, restore it again with --bump-revision=%d", b.Highest-r.Revision))
	default:
		if o.Store.Bump = b.Amount; b.Shared {
			r.Warnings = append(r.Warnings, fmt.Errorf("the last restore was of the same state, so this member gets the same revision and can join that cluster; "+
				"to replace that cluster, restore with --bump-revision=%d", b.Amount+backup.BumpStep))
		}
	}
}

// recordBump notes the bumped revision in the backup. A read-only backup stays restorable, so a failure is a warning.
func (o *Backup) recordBump(ctx context.Context, plan *backup.Plan, r *backup.Restored) {
	bump := cmp.Or(o.Store.Bump, o.advisedBump)
	if bump == 0 {
		return
	}
	if err := plan.RecordBump(ctx, *r, o.Member, bump); err != nil {
		r.Warnings = append(r.Warnings, fmt.Errorf("recording the restore in the backup failed: %w; "+
			"if you replace the restored cluster with another restore, choose a --bump-revision that leads above revision %d",
			err, r.Revision+bump+backup.BumpStep))
	}
}
