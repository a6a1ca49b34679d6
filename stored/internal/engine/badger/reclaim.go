package badger

import "fmt"

// flattenWorkers is the number of concurrent merges.
const flattenWorkers = 1

// Reclaim implements engine.Reclaimer. It moves all rows to the last level, where the delete markers remove the
// purged versions. Writes wait only if the index is small.
func (e *Engine) Reclaim() error {
	e.reclaiming.Lock()
	defer e.reclaiming.Unlock()
	if err := e.flattenOrWork(0); err != nil || e.resting.Load() {
		return err
	}
	return e.flatten()
}

// flatten merges all tables into one level. Badger pauses its compactors meanwhile, and merges level 0 first.
// The caller holds merging, or holds reclaiming while the engine works.
func (e *Engine) flatten() error {
	return e.unlessStuck(func() error {
		if err := e.db.Flatten(flattenWorkers); err != nil {
			return fmt.Errorf("badger: merge all tables: %w", err)
		}
		return nil
	})
}
