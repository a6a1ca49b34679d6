package stored

import (
	"github.com/quartet-kv/quartet/stored/engine"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
)

// DurableEngines returns the names of this program's durable engines, in alphabetical order.
func DurableEngines() []string { return datadir.DurableEngines() }

// CheckDurableEngine returns an error unless this program has a durable engine of the given name. It accepts the empty
// name, which selects the engine that a directory has, or Badger for a new directory.
func CheckDurableEngine(name string) error { return datadir.CheckDurableEngine(name) }

// RegisterEngine adds a durable storage engine to this program. Config.Engine and the flag --engine then accept
// its name. Call it before the program opens a store or builds its commands.
//
// The name becomes part of the data directory, so it must stay the same. It consists of up to 32 lowercase
// letters and digits, and begins with a letter. RegisterEngine refuses a name that is in use.
func RegisterEngine(name string, driver engine.Driver) error {
	return datadir.RegisterEngine(name, driver)
}
