package bootstrap

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// MarkerFile exists in the data directory of a member that may have voted or acknowledged entries.
// A directory with this file and without a log has therefore lost its log.
const MarkerFile = "BEGUN"

// The contents of MarkerFile describe how the log relates to the local store.
const (
	// stateNew: the log is the first of a new cluster, and the store has not read from it yet.
	stateNew = "new"
	// stateFollowed: the store has read from this log, or receives its state by a state transfer.
	stateFollowed = "followed"
	// stateLost: the store or a peer knows of entries that the log lacks. The log was lost or rolled back,
	// together with the member's votes and acknowledged entries.
	stateLost = "lost"
)

// Marker is the bootstrap marker of a data directory. It is safe for concurrent use.
type Marker struct {
	dir   Dir
	mu    filesys.Mutex
	state string // empty if MarkerFile does not exist
}

// ReadMarker reads the marker. A missing file is not an error.
func (d Dir) ReadMarker() (*Marker, error) {
	raw, _, err := d.read(MarkerFile)
	if err != nil {
		return nil, err
	}
	return &Marker{dir: d, state: strings.TrimSpace(string(raw))}, nil
}

// MarkNew records that the log is the first log of a new cluster. It replaces the marker of an earlier log.
func (d Dir) MarkNew() error { return (&Marker{dir: d}).Create(true) }

// Unread reports whether the member has not begun a log, or its store has yet to read from the first log.
func (b *Marker) Unread() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.state == "" || b.state == stateNew
}

// CheckLog returns an error that wraps errs.ErrLogLost if the member must not start.
func (b *Marker) CheckLog(logExists bool) error {
	switch {
	case b.state == stateLost:
		return fmt.Errorf("%s holds a new or rolled-back log, as an earlier start has found: %w", b.dir.Path, advice{errs.ErrLogLost, adviceOnLostLog})
	case b.state != "" && !logExists:
		return fmt.Errorf("%s holds no log, but its file %s shows that it once did; restore the log if it was moved: %w", b.dir.Path, MarkerFile, advice{errs.ErrLogLost, adviceOnNoLog})
	}
	return nil
}

// Create writes the marker unless it exists. The member must not send any Raft message before Create
// has returned. newCluster is true for the first log of a new cluster.
func (b *Marker) Create(newCluster bool) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.state != "":
		return nil
	case newCluster:
		return b.setLocked(stateNew)
	default: // the member has joined a cluster, or an older build created the log without a marker
		return b.setLocked(stateFollowed)
	}
}

// CheckStore compares the log with the position of the local store. An empty store reads only from its
// local member, so a non-empty store beside the first log of a new cluster proves that an earlier log
// was lost. CheckStore then records the loss and returns errs.ErrLogLost. Until the log contains the
// membership, which a repair needs, it returns errs.ErrNotReady instead.
func (b *Marker) CheckStore(store logid.ID, membersKnown bool) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.state == stateLost:
		return errs.ErrLogLost
	case b.state != stateNew:
		return nil
	case store.Index == 0:
		return b.setLocked(stateFollowed)
	case !membersKnown:
		return errs.ErrNotReady
	}
	return cmp.Or(b.setLocked(stateLost), errs.ErrLogLost)
}

// MarkLost records that the log has lost entries, and returns errs.ErrLogLost.
func (b *Marker) MarkLost() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return cmp.Or(b.setLocked(stateLost), errs.ErrLogLost)
}

// setLocked saves the state. After a failure the old state stays, so that the next call writes the file again.
func (b *Marker) setLocked(state string) error {
	if err := b.dir.replace(MarkerFile, state); err != nil {
		return err
	}
	b.state = state
	return nil
}
