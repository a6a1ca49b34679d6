package cli

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/proto/consensuspb"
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

// loggedWrites returns the entries of the member's Raft log that the store lacks, or nil if none of them is a write. A log
// that exists must be readable. A store that has stopped cleanly needs no log, but a killed store does.
func (f *storeFlags) loggedWrites() (entries []*consensuspb.Entry, err error) {
	const remedy = "No snapshot was saved. Use another member, or run quartet log repair if the log is damaged and the quorum is lost. " +
		"To save the store without the log's writes, add --accept-loss"
	log := daemon.NewLog("warn")
	store, err := offline.Position(f.dir, log)
	switch {
	case errors.Is(err, engine.ErrCorrupt), err == nil && store.After == nil:
		return nil, nil // the copy fails with its own explanation
	case err != nil:
		return nil, err
	}
	dir, err := f.findLog()
	switch {
	case err != nil && offline.Killed(f.dir, log):
		return nil, fmt.Errorf("the store was killed and may lack its latest writes: %w. %s", err, remedy)
	case err != nil && f.logDir != "":
		return nil, fmt.Errorf("check --log-dir: %w", err)
	case err != nil:
		return nil, nil
	}
	logged := false
	err = consensusd.ReadLogAfterStore(dir, store, log, func(e *consensuspb.Entry) error {
		entries = append(entries, e)
		lines, err := describeBatch(e.Payload)
		logged = logged || len(lines) > 0
		return err
	})
	switch {
	case errors.Is(err, consensusd.ErrIncomplete):
		return nil, fmt.Errorf("the store is older than the Raft log in %s, and cannot catch up from it. "+
			"No snapshot was saved. Use the store of another member, or add --accept-loss to save this one", dir)
	case err != nil:
		return nil, fmt.Errorf("the store may lack its latest writes, and the Raft log cannot be checked: %w. %s", err, remedy)
	case !logged:
		return nil, nil
	}
	return entries, nil
}
