package badger

import (
	"fmt"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// Purge implements engine.Engine. A delete marker replaces each named version
// in place, at that version, and iterators skip the older versions behind it. A
// merge drops the marker and the older versions, whatever the floor is.
func (e *Engine) Purge(floor engine.Stamp, versions []engine.Version) error {
	if err := e.usable(); err != nil {
		return err
	}
	if err := engine.CheckPurge(floor, e.Synced().Stamp, versions); err != nil {
		return err
	}
	if len(versions) == 0 {
		return nil
	}
	if err := e.waitForSpace(0); err != nil {
		return err
	}
	if err := e.markDeleted(versions); err != nil {
		return e.poison(fmt.Errorf("badger: purge at %d: %w", floor, err))
	}
	return nil
}

func (e *Engine) markDeleted(versions []engine.Version) error {
	wb := e.db.NewManagedWriteBatch()
	defer wb.Cancel()
	for _, v := range versions {
		if err := wb.DeleteAt(appendRowKey(nil, v.Key), version(v.Stamp)); err != nil {
			return err
		}
	}
	return wb.Flush()
}
