package offline

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/quartet-kv/quartet/services/lib/progress"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
)

// Convert gives a store an index of the engine to, and verifies the result. If from is not empty, it must be the store's
// engine. After an interruption, another Convert or a start with the new engine completes the index.
func Convert(dataDir, from, to string, log *slog.Logger, report progress.Func) (info StoreInfo, err error) {
	if from == to || to == "" || from == datadir.EngineMemory || to == datadir.EngineMemory {
		return info, fmt.Errorf("cannot convert from %q to %q: name two different durable engines", from, to)
	}
	if err := datadir.CheckDurableEngine(to); err != nil {
		return info, err
	}
	// This program may lack the source's engine, because the new index is built from the segments.
	source := newDir(dataDir, from, log)
	present, err := source.Detect()
	if err != nil {
		return info, err
	}
	source.Engine = cmp.Or(from, present, datadir.EngineBadger)
	target := newDir(dataDir, to, log)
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
