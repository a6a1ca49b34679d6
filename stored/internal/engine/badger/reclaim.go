package badger

import "fmt"

// flattenWorkers is the number of concurrent merges.
const flattenWorkers = 1

// Reclaim implements engine.Reclaimer. It moves all rows to the last level, where the delete markers remove the
// purged versions. Writes wait only if the index is small.
func (e *Engine) Reclaim() error {
	e.merging.Lock()
	defer e.merging.Unlock()
	if err := e.failed(); err != nil {
		return err
	}
	if e.resting.Load() && e.Size() > e.smallIndexBytes {
		if err := e.reopen(e.config); err != nil {
			return err
		}
	}
	return e.flatten()
}

// flatten merges all tables into one level. Badger pauses its compactors meanwhile, and merges level 0 first.
// The caller holds merging.
func (e *Engine) flatten() error {
	return e.unlessStuck(func() error {
		if err := e.db.Flatten(flattenWorkers); err != nil {
			return fmt.Errorf("badger: merge all tables: %w", err)
		}
		return nil
	})
}
