package stored

import (
	"fmt"
	"slices"
	"strings"

	"github.com/quartet-kv/quartet/stored/internal/datadir"
)

// CheckDurableEngine returns an error unless this program has a durable engine of the given name. It accepts the empty
// name, which selects the engine that a directory has, or Badger for a new directory.
func CheckDurableEngine(name string) error {
	if names := datadir.DurableEngines(); name != "" && !slices.Contains(names, name) {
		return fmt.Errorf("--engine=%s: use %s", name, strings.Join(names, " or "))
	}
	return nil
}
