package offline

import (
	"errors"
	"fmt"
	"os"

	"github.com/quartet-kv/quartet/services/progress"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// stepConvert is how Convert reports the rebuild of the index in the new engine.
const stepConvert = "converting the index"

// Convert gives the store in source an index of target's engine. Both have the same DataDir.
func Convert(source, target *datadir.Dir, report progress.Func) (info datadir.Info, err error) {
	release, err := source.Lock()
	if err != nil {
		return info, err
	}
	defer release()
	if _, err := os.Stat(target.StorePath()); err == nil {
		if _, err := os.Stat(source.StorePath()); !errors.Is(err, os.ErrNotExist) {
			return info, fmt.Errorf("both %s and %s exist: compare their revisions with \"quartet store verify\", and move the older one to another place", source.StorePath(), target.StorePath())
		}
		return verify(target, report) // the last try has renamed the store, and this completes its index
	}
	if err := errors.Join(source.Find(), source.RefuseFenced()); err != nil {
		return info, err
	}
	if source.IsFormat1() {
		if err := source.Upgrade(reporting(report)); err != nil {
			return info, err
		}
	}
	// The segments are the same for all engines. The index must not be dropped if it is all that is intact.
	if _, err := verify(source, report); err != nil && !errors.Is(err, rowstore.ErrIndex) {
		return info, err
	}
	if err := source.MoveTo(target); err != nil {
		return info, err
	}
	report.Report(stepConvert, 0, 1)
	return verify(target, func(step string, done, total int64) {
		if step == datadir.StepRebuild {
			step = stepConvert
		}
		report.Report(step, done, total)
	})
}
