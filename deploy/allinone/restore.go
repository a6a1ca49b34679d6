package allinone

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/staging"
	"github.com/quartet-kv/quartet/services/durable"
)

// The directories of a restore are inside the data directory, which may be a mount point.
const (
	restoreStaging   = "restore.tmp"
	restoreCommitted = "restore.ready"
	restoreReplaced  = staging.ReplacedPrefix
)

// RestoreDir returns the directory in which the store and the log of an empty member can be prepared while the
// member runs. The member ignores that directory until CommitRestore.
func RestoreDir(dataDir string) string { return filepath.Join(dataDir, restoreStaging) }

// CommitRestore atomically makes the content of RestoreDir the data that the next OpenMember opens.
func CommitRestore(dataDir string) error {
	if err := durable.SyncDir(RestoreDir(dataDir)); err != nil {
		return err
	}
	return durable.Rename(RestoreDir(dataDir), filepath.Join(dataDir, restoreCommitted))
}

// installRestore moves the directories of a committed restore into place. It resumes after a crash at any step.
// The previous directories are kept, because an earlier repair may have set files aside in them.
func installRestore(dataDir string) error {
	committed := filepath.Join(dataDir, restoreCommitted)
	for _, name := range []string{"store", "consensus"} {
		from, to := filepath.Join(committed, name), filepath.Join(dataDir, name)
		if _, err := os.Lstat(from); errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return err
		}
		if consensusd.Begun(filepath.Join(dataDir, "consensus")) {
			return fmt.Errorf("the member has a Raft log and an unfinished restore; move %s away to keep the member's data", committed)
		}
		aside := filepath.Join(dataDir, restoreReplaced+time.Now().Format("20060102-150405.000-")+name)
		if err := durable.Rename(to, aside); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := durable.Rename(from, to); err != nil {
			return err
		}
	}
	return os.RemoveAll(committed)
}
