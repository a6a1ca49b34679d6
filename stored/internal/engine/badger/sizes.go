package badger

import (
	"os"
	"strings"
)

// Size implements engine.Engine.
func (e *Engine) Size() int64 { return directoryBytes(e.dir) }

// directoryBytes returns the disk space of the tables and write-ahead files. The other files are small and have no rows.
func directoryBytes(dir string) (bytes int64) {
	entries, _ := os.ReadDir(dir) // an unreadable directory counts as empty
	for _, entry := range entries {
		isTable := strings.HasSuffix(entry.Name(), ".sst")
		if !isTable && !strings.HasSuffix(entry.Name(), walExtension) {
			continue
		}
		info, err := entry.Info()
		switch {
		case err != nil: // Badger has just removed the file
		case isTable:
			bytes += info.Size()
		default:
			bytes += occupied(info)
		}
	}
	return bytes
}
