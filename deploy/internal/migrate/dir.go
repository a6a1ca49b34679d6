package migrate

import (
	"errors"
	"fmt"

	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// snapshotEntry is the downloaded snapshot in the work directory.
const snapshotEntry = "snapshot.db"

// openDirectory claims the data directory. The work directory stays after a failure, so that no member starts empty there.
func openDirectory(path string) (*install.Work, error) {
	d, err := install.Stage(filesys.OS(), path, install.Migration)
	if errors.Is(err, install.ErrNotEmpty) {
		err = fmt.Errorf("%w. A directory from an aborted cut-over is stale, and a migration cannot continue in it", err)
	}
	return d, err
}
