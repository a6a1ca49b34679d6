package datadir

import (
	"path/filepath"

	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// runningName is an empty file in the store's directory. It exists while the store runs, and stays after a kill.
const runningName = "RUNNING"

// SetRunning creates the file runningName durably, or removes it.
func (d *Dir) SetRunning(running bool) error {
	path := filepath.Join(d.path(""), runningName)
	switch {
	case d.Engine == EngineMemory:
		return nil
	case !running:
		return d.disk().RemoveAll(path)
	}
	if err := filesys.WriteFile(d.disk(), path, 0, nil); err != nil {
		return err
	}
	return durable.SyncDirIn(d.disk(), d.path(""))
}

// Running reports whether the file runningName exists.
func (d *Dir) Running() bool {
	_, err := d.fs().Stat(filepath.Join(d.path(""), runningName))
	return err == nil
}
