package etcdimport

import (
	"fmt"
	"time"

	systemd "github.com/coreos/go-systemd/v22/daemon"

	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/services/lib/progress"
	"github.com/quartet-kv/quartet/stored/offline"
)

// startExtension is the longest time without a progress report that systemd is asked to allow.
const startExtension = 10 * time.Minute

// convert creates a store from etcd's database and log, in the work directory.
func (im *importer) convert() error {
	report := im.logProgress()
	path, err := im.source.Database(im.work.Path(""), report)
	if err != nil {
		return err
	}
	restore := offline.RestoreConfig{File: path, Unchecked: true, DataDir: im.work.Path(install.StoreDir), Engine: im.Engine, Epoch: epoch}
	info, err := offline.Restore(restore, im.log, report)
	if err != nil {
		return fmt.Errorf("convert etcd's database: %w", err)
	}
	im.seed = info.SeedID()
	return nil
}

func (im *importer) logProgress() progress.Func {
	extendStartTimeout()
	logged := time.Now()
	return func(step string, done, total int64) {
		if time.Since(logged) >= waitLogInterval {
			logged = time.Now()
			extendStartTimeout()
			im.log.Info("converting etcd's data", "step", step, "done", done, "total", total)
		}
	}
}

// extendStartTimeout keeps systemd from killing a member whose conversion makes progress.
func extendStartTimeout() {
	// A failure leaves the unit's own timeout, and the next start repeats the conversion.
	_, _ = systemd.SdNotify(false, fmt.Sprint("EXTEND_TIMEOUT_USEC=", startExtension.Microseconds()))
}
