package cli

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/stored/engine"
	"github.com/quartet-kv/quartet/stored/offline"
)

// addLogDir adds --log-dir to a command that copies a store.
func (f *storeFlags) addLogDir(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.logDir, "log-dir", "", "data directory of the member's stopped consensusd; empty looks for the Raft log beside the store")
}

// findLog returns the directory of the member's Raft log. With --wal-dir, that is a link beside the store.
func (f *storeFlags) findLog() (string, error) {
	dir := consensusDir(cmp.Or(f.logDir, filepath.Join(f.dir, "..", install.LogDir)))
	err := install.CheckLog(dir)
	if err == nil && !consensusd.Begun(dir) {
		err = fmt.Errorf("%s holds no Raft log; with separate daemons, set --log-dir to the data directory of the member's consensusd", dir)
	}
	return dir, err
}

// checkNothingLogged returns an error if a copy of the store would lack writes that are in the member's Raft log. A log
// that exists must be readable. A store that has stopped cleanly needs no log, but a killed store does.
func (f *storeFlags) checkNothingLogged() error {
	const remedy = "No snapshot was saved. To include the latest writes, start the member, let it catch up, and stop it cleanly; " +
		"without a quorum, first run quartet member recover or quartet log repair. To save the store without these writes, add --accept-loss"
	log := daemon.NewLog("warn")
	store, err := offline.Position(f.dir, log)
	switch {
	case errors.Is(err, engine.ErrCorrupt), err == nil && store.After == nil:
		return nil // the copy fails with its own explanation
	case err != nil:
		return err
	}
	// A gateway revokes its lease when it stops, so a clean stop can leave that request in the log. A lease that
	// stays in the snapshot expires after the restore.
	killed := offline.Killed(f.dir, log)
	var ignored []logpb.Command_Kind
	if !killed {
		ignored = []logpb.Command_Kind{logpb.Command_LEASE_REVOKE, logpb.Command_LEASE_EXPIRE, logpb.Command_LEASE_EXPIRE_V2}
	}
	logged := false
	dir, err := f.findLog()
	switch {
	case err != nil && killed:
		return fmt.Errorf("the store was killed and may lack its latest writes: %w. %s", err, remedy)
	case err != nil && f.logDir != "":
		return fmt.Errorf("check --log-dir: %w", err)
	case err != nil:
		return nil
	}
	err = consensusd.ReadLogAfterStore(dir, store, log, func(payload []byte) error {
		lines, err := describeBatch(payload, ignored...)
		logged = logged || len(lines) > 0
		return err
	})
	switch {
	case logged:
		return fmt.Errorf("the store lacks writes that are in the Raft log in %s. %s", dir, remedy)
	case errors.Is(err, consensusd.ErrIncomplete):
		return fmt.Errorf("the store is older than the Raft log in %s, and cannot catch up from it. "+
			"No snapshot was saved. Use the store of another member, or add --accept-loss to save this one", dir)
	case err != nil:
		return fmt.Errorf("the store may lack its latest writes, and the Raft log cannot be checked: %w. %s", err, remedy)
	}
	return nil
}
