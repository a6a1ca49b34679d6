package badger

import "fmt"

// reclaimWorkers is the number of concurrent merges.
const reclaimWorkers = 1

// Reclaim implements engine.Reclaimer: it moves everything to the last level. The
// delete markers of purged versions meet what they delete on the way. Badger's own
// compactions, which would do so when a level is full, pause meanwhile; level 0 is
// merged first, so that commits go on.
func (e *Engine) Reclaim() error { return e.unlessStuck(e.reclaim) }

func (e *Engine) reclaim() error {
	if !e.reclaiming.CompareAndSwap(false, true) {
		return nil
	}
	defer e.reclaiming.Store(false)
	if err := e.db.Flatten(reclaimWorkers); err != nil {
		return fmt.Errorf("badger: reclaim: %w", err)
	}
	return nil
}
