package backup

import (
	"context"
	"fmt"
	"slices"

	"github.com/quartet-kv/quartet/services/lib/progress"
)

// RestoreAuth follows Restore, and makes the users and roles no older than the restored keys. Unless the base has such
// users, it downloads an auth file to the path snapshot, and calls replace with that path. If that file is missing or
// corrupt, RestoreAuth fails, or with Point.AcceptEarlier uses the newest intact file before it.
func (p *Plan) RestoreAuth(ctx context.Context, r *Restored, snapshot string, replace func(string) error, report progress.Func) error {
	files, err := p.chain.authFiles(ctx, p.target, r.authNamed)
	if err != nil {
		return err
	}
	files = slices.DeleteFunc(files, func(f baseFile) bool {
		// The revisions after f may have arrived before the writer noticed the change.
		atPoint := f.revision < r.Revision || f.revision == r.Revision && p.includes(f.revision, f.time)
		return !atPoint || !f.time.After(r.authUntil)
	})
	// Releases up to 0.9.0 saved a change only in a base, which Restore skips if it is corrupt.
	if r.newestBase.auth != r.base.auth && len(files) == 0 {
		files = append(files, r.newestBase)
	}
	for _, f := range slices.Backward(files) {
		_, err := readBase(ctx, p.target, f, p.Identities, snapshot, report)
		if err == nil {
			r.AuthTime = f.time
			return replace(snapshot)
		} else if !isFileError(err) {
			return err
		}
		const effect = "earlier users and roles, so revoked passwords and permissions may work again"
		if !p.point.AcceptEarlier {
			return fmt.Errorf("%w\ncannot restore the users and roles of %s; --accept-earlier restores the keys with %s", err, p.point, effect)
		}
		r.Warnings = append(r.Warnings, fmt.Errorf("%w; the restore has %s", err, effect))
	}
	return nil
}
