package datadir

import (
	"fmt"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/badger"
	"github.com/quartet-kv/quartet/stored/internal/engine/format1"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
	"github.com/quartet-kv/quartet/stored/internal/engine/pebble"
)

// DurableEngines returns the names of the engines that keep their files, in alphabetical order.
func DurableEngines() []string { return []string{EngineBadger, EnginePebble} }

// CheckEngineOptions returns an error unless the named engine accepts the options. It opens nothing.
func CheckEngineOptions(name string, options map[string]string) error {
	if len(options) > 0 {
		return fmt.Errorf("engine %s has no options", name)
	}
	return nil
}

// OpenEngine opens the configured engine in dir.
func (d *Dir) OpenEngine(dir string) (engine.Engine, error) { return d.openEngine(dir, false) }

// openEngine opens an index, or the engine of a store of data format 1.
func (d *Dir) openEngine(dir string, isFormat1 bool) (engine.Engine, error) {
	switch d.Engine {
	case EngineMemory:
		return memory.New(), nil
	case EnginePebble:
		profile := pebble.DefaultConfig()
		if d.SmallProfile {
			profile = pebble.SmallConfig()
		}
		if isFormat1 {
			return format1.OpenPebble(dir, profile, d.Log)
		}
		profile.FS = d.FS // without the guard, because a refused write makes Pebble end the process
		return pebble.Open(dir, profile, d.Log)
	}
	profile := badger.DefaultConfig()
	if d.SmallProfile {
		profile = badger.SmallConfig()
	}
	if isFormat1 {
		return format1.OpenBadger(dir, profile, d.Log)
	}
	e, err := badger.Open(dir, profile, d.Log)
	if err != nil {
		return nil, err
	}
	return e, nil
}
