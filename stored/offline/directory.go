package offline

import (
	"cmp"
	"log/slog"

	"github.com/quartet-kv/quartet/stored/internal/datadir"
)

// lookupBytes limits a tool's lookup tables. It equals their share of a store's default memory budget.
const lookupBytes = 256 << 20

// newDir describes a data directory. It accesses no file.
func newDir(dataDir, engineName string, log *slog.Logger) *datadir.Dir {
	return &datadir.Dir{DataDir: dataDir, Engine: engineName, LookupBytes: lookupBytes, Log: log}
}

// detectDir is like newDir, and resolves an empty engineName. It fails if this program lacks the engine.
func detectDir(dataDir, engineName string, log *slog.Logger) (*datadir.Dir, error) {
	if engineName != datadir.EngineMemory {
		if err := datadir.CheckDurableEngine(engineName); err != nil {
			return nil, err
		}
	}
	d := newDir(dataDir, engineName, log)
	present, err := d.Detect()
	if err != nil {
		return nil, err
	}
	d.Engine = cmp.Or(engineName, present, datadir.EngineBadger)
	return d, d.CheckEngine()
}

// lockDir is like detectDir, and locks the directory until the caller calls release.
func lockDir(dataDir, engineName string, log *slog.Logger) (d *datadir.Dir, release func(), err error) {
	d, err = detectDir(dataDir, engineName, log)
	if err != nil {
		return nil, nil, err
	}
	release, err = d.Lock()
	return d, release, err
}
