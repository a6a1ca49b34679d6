package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/quartet-kv/quartet/services/progress"
)

// RestoreAuth follows Restore, and makes the users and roles no older than the restored keys. Unless the base has such
// users, it downloads another file to the path snapshot, and calls replace with that path. It fails if the backup lacks
// the users, unless the point has AcceptOldUsers.
func (p *Plan) RestoreAuth(ctx context.Context, r *Restored, snapshot string, replace func(string) error, report progress.Func) error {
	files, err := p.chain.authFiles(ctx, p.target, r.authNamed)
	if err != nil {
		return err
	}
	// The newest base at the point differs from the restored base only if it is corrupt.
	wanted := r.newestBase
	for _, f := range files {
		// The revisions after f may have arrived before the writer noticed the change.
		atPoint := f.revision < r.Revision || f.revision == r.Revision && p.includes(f.revision, f.time)
		if atPoint && f.time.After(r.base.authTime) {
			wanted = f
		}
	}
	if r.base.covers(wanted) {
		return nil
	}
	files = append(files, p.chain.bases...)
	slices.SortStableFunc(files, func(a, b baseFile) int { return a.time.Compare(b.time) })
	var problems []error
	for _, f := range files {
		if f.kind == kindAuthChange || f.auth != wanted.auth && f.time.Before(wanted.time) {
			continue
		}
		meta, err := readBase(ctx, p.target, f, p.Identities, snapshot, report)
		if isFileError(err) {
			problems = append(problems, err)
			continue
		} else if err != nil {
			return err
		}
		if f.withHeader(meta).covers(wanted) {
			for _, problem := range problems {
				r.Warnings = append(r.Warnings, fmt.Errorf("%w; the users and roles of a newer file were used", problem))
			}
			r.AuthTime = f.time
			return replace(snapshot)
		}
	}
	lack := fmt.Errorf("the backup lacks a change of users or roles that it noticed at %s, so revoked passwords and permissions may work again",
		FormatTime(wanted.time))
	if p.point.AcceptOldUsers {
		r.Warnings = append(append(r.Warnings, problems...), lack)
		return nil
	}
	return fmt.Errorf("%w; if the cluster still runs, let the backup take its next base; otherwise "+
		`"quartet backup restore --accept-old-users" restores all keys with the users and roles of %s`,
		errors.Join(append(problems, lack)...), FormatTime(r.AuthTime))
}
