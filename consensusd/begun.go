package consensusd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/services/logid"
)

// begunFile is in the data directory of a member that has begun: it may have voted,
// and acknowledged entries. So a directory that has it and no log has lost the log.
// The file holds one of the words below.
const begunFile = "BEGUN"

// Messages for operators that replace the text of errs.ErrLogLost.
const (
	lostLogText = "this member has lost its log and must not vote; keep its data directory, which may hold the only copy of the data. " +
		"If the other members have a quorum, run quartet member replace. If this was the only member, "
	adviceOnLostLog = lostLogText + "quartet log repair continues from its store"
	adviceOnNoLog   = lostLogText + "rename the file " + begunFile + " to " + begunFile + ".old, start the member once, and then run quartet log repair"
)

// Begun tells that the member with this data directory has a log, or had one, which
// knows the other members.
func Begun(dataDir string) bool {
	_, err := os.Stat(filepath.Join(dataDir, begunFile))
	return err == nil
}

// Restored reports whether a data directory was made by a snapshot restore.
func Restored(dataDir string) bool {
	_, err := os.Stat(filepath.Join(dataDir, epochFile))
	return err == nil
}

// What a member's log is to the member's own store.
const (
	// begunNew: the first log of a new cluster, which the store has not followed yet.
	begunNew = "new"
	// begunFollowed: the store has followed it, or is filled for it.
	begunFollowed = "followed"
	// begunLost: the store had followed another one before. That one was lost, and with
	// it what the member had promised.
	begunLost = "lost"
)

// beginning is what a data directory remembers of how its log began.
type beginning struct {
	dir   string
	mu    sync.Mutex
	state string // "": the member has not begun
}

func readBeginning(dir string) (*beginning, error) {
	raw, err := os.ReadFile(filepath.Join(dir, begunFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return &beginning{dir: dir, state: strings.TrimSpace(string(raw))}, nil
}

// refusal is why the member must not start, nil when it may.
func (b *beginning) refusal(logExists bool) error {
	switch {
	case b.state == begunLost:
		return fmt.Errorf("%s holds a new log in place of one that the member's store has followed: %w", b.dir, verdict{errs.ErrLogLost, adviceOnLostLog})
	case b.state != "" && !logExists:
		return fmt.Errorf("%s held a log, as %s in it says, and holds none now; bring it back if it was moved: %w", b.dir, begunFile, verdict{errs.ErrLogLost, adviceOnNoLog})
	}
	return nil
}

// begin notes, before the member says anything to anybody, that it does; newborn is
// for the first log of a new cluster.
func (b *beginning) begin(newborn bool) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.state != "":
		return nil
	case newborn:
		return b.setLocked(begunNew)
	default: // it has joined, or its log is older than the file
		return b.setLocked(begunFollowed)
	}
}

// meet compares the log with where the member's own store stands in it. An empty
// store follows nobody but its own member, so one that is not empty when it meets a
// new cluster's first log has followed another log of this member. Then the member
// must end, and not begin again; but not before its log says who the members are,
// which RepairLog needs.
func (b *beginning) meet(store logid.ID, membersKnown bool) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.state == begunLost:
		return errs.ErrLogLost
	case b.state != begunNew:
		return nil
	case store.Index == 0:
		return b.setLocked(begunFollowed)
	case !membersKnown:
		return errs.ErrNotReady
	}
	if err := b.setLocked(begunLost); err != nil {
		return err
	}
	return errs.ErrLogLost
}

// setLocked is durable when it returns nil.
func (b *beginning) setLocked(state string) error {
	path := filepath.Join(b.dir, begunFile)
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, state)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(path+".new", path); err != nil {
		return err
	}
	b.state = state
	return raftlog.OS{}.SyncDir(b.dir)
}
