package install

import (
	"fmt"
	"path/filepath"

	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// Reserve creates a command's work directory in each target, so that no server starts empty there if the command fails.
// A command calls it as soon as it knows its targets. member is the layout of a member's data directory.
//
// Reserve does nothing if any target holds data, because a failed command must leave that cluster able to start.
func Reserve(fs filesys.FS, kind Kind, member datadir.Layout, targets ...Target) error {
	for _, t := range targets {
		layout := member
		if t.Part != "" {
			layout = t.layout()
		}
		used, _ := layout.Used(t.Dir) // Check fails with the same error
		if used || layout.Check(t.Dir) != nil {
			return nil
		}
	}
	for _, t := range targets {
		w := &Work{fs: fs, dataDir: filepath.Clean(t.Dir), kind: kind}
		err := w.create()
		if err != nil {
			return fmt.Errorf("create %s: %w", w.Path(""), err)
		}
	}
	return nil
}
