package cli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/quartet-kv/quartet/gatewayd"
)

const initialKeysVariable = "QUARTET_INITIAL_KEYS"

// readInitialKeys validates and returns the file of QUARTET_INITIAL_KEYS. The gateways get a copy, because they may lack
// the permission to read the file, and a later mistake in it must not prevent their restart.
func (c *envCheck) readInitialKeys() ([]byte, error) {
	name := os.Getenv(initialKeysVariable)
	if name == "" {
		return nil, nil
	}
	for _, dir := range slices.Backward(c.dirs) { // in an include: the working directory, the clone's parent, the clone
		config := gatewayd.DefaultConfig()
		config.Consensus, config.InitialKeys = []string{"c:1"}, filepath.Join(dir, name)
		if _, err := os.Stat(config.InitialKeys); err != nil || !filepath.IsLocal(name) {
			continue
		}
		if err := config.Validate(); err != nil {
			return nil, errors.New(strings.Replace(err.Error(), "--initial-keys="+config.InitialKeys, initialKeysVariable+"="+name, 1))
		}
		return os.ReadFile(config.InitialKeys)
	}
	return nil, fmt.Errorf("%s=%s: no such file; use a path relative to the project's directory, which must contain the file and the target of a link", initialKeysVariable, name)
}
