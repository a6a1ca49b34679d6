package badger

import (
	"os"
	"strings"
)

// Size implements engine.Engine.
func (e *Engine) Size() int64 { return directoryBytes(e.dir) }

// directoryBytes returns the disk space of an engine's files, or 0 if the directory cannot be read.
func directoryBytes(dir string) (bytes int64) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return 0
	}
	for _, entry := range entries {
		info, err := entry.Info()
		if err != nil {
			continue // it went while we looked
		}
		if strings.HasSuffix(entry.Name(), ".sst") {
			bytes += info.Size()
		} else {
			bytes += occupied(info)
		}
	}
	return bytes
}
