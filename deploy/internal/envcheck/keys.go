package envcheck

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/keyfile"
)

const initialKeysVariable = "QUARTET_INITIAL_KEYS"

// changedKeysNote takes the command for Compose, the path of the copy, and the prefix of the services. The command imports
// the copy, because only the check knows in which directory it has found the file.
const changedKeysNote = `Note: the file of QUARTET_INITIAL_KEYS has changed, but only a new cluster loads it. To apply it to the running cluster:
  %s exec -T quartet quartet keys import %s
  Add --prune PREFIX to delete the keys that the file lacks. To see the changes first, replace "import" with "diff".
  For the profile single or compact, replace the first "quartet" after -T with %[3]ssingle or %[3]smember-1.
`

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

// copyInitialKeys replaces the gateways' copy of the file, and reports if its keys have changed.
//
// Compose's "up" runs the check too, and hides its output. A marker file therefore keeps the note until a run by
// deploy/docker/apply.sh has shown it. Only that run has CLUSTER_OWNER, and the user's command for Compose in CLUSTER_COMPOSE.
func (c *envCheck) copyInitialKeys(text []byte) error {
	marker := c.keysFile + ".changed"
	earlier, err := os.ReadFile(c.keysFile)
	if err == nil && !haveSameKeys(earlier, text) {
		err = durable.WriteFile(marker, nil, 0o644)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	err = durable.WriteFile(c.keysFile, text, 0o644)
	if err != nil {
		return err
	}
	_, err = os.Stat(marker)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if len(text) > 0 {
		fmt.Fprintf(c.warnings, changedKeysNote, cmp.Or(os.Getenv("CLUSTER_COMPOSE"), "docker compose"), c.keysFile, c.prefix)
	}
	if os.Getenv("CLUSTER_OWNER") == "" {
		return nil
	}
	return os.Remove(marker)
}

// haveSameKeys reports whether two files have the same keys and values, whatever their comments, order and format.
func haveSameKeys(a, b []byte) bool {
	first, errFirst := keyfile.Read(bytes.NewReader(a))
	second, errSecond := keyfile.Read(bytes.NewReader(b))
	same := func(x, y keyfile.Entry) bool { return x.Key == y.Key && x.Value == y.Value }
	return errFirst == nil && errSecond == nil && slices.EqualFunc(first.Entries, second.Entries, same)
}
