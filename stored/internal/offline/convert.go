package offline

import (
	"errors"
	"slices"

	"github.com/quartet-kv/quartet/services/lib/progress"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
)

// Convert gives the store in source an index of target's engine, and verifies the result. Both have the same DataDir.
// If the store already has that engine, Convert completes and verifies its index.
func Convert(source, target *datadir.Dir, report progress.Func) (info datadir.Info, err error) {
	release, err := source.Lock()
	if err != nil {
		return info, err
	}
	defer release()
	stores, err := source.Stores()
	switch {
	case err != nil:
		return info, err
	case !slices.Contains(stores, target.Engine):
		err = swap(source, target, reporting(report))
	case len(stores) > 1:
		err = source.SeveralStores(stores)
	}
	if err != nil {
		return info, err
	}
	return verify(target, report)
}

func swap(source, target *datadir.Dir, proceed datadir.ProceedFunc) error {
	if err := errors.Join(source.Find(), source.RefuseFenced()); err != nil {
		return err
	}
	if source.IsFormat1() {
		if err := source.Upgrade(proceed); err != nil {
			return err
		}
	}
	return source.Swap(target, proceed)
}
