package badger

import (
	"fmt"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// Purge implements engine.Engine. A delete marker replaces each given version, and Scan skips the
// older versions behind it. A merge drops the marker and the older versions.
func (e *Engine) Purge(versions []engine.Version) error {
	if err := e.admit(nil); err != nil {
		return err
	}
	if err := e.use(func() error { return e.markDeleted(versions) }); err != nil {
		return fmt.Errorf("badger: purge: %w", err)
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
