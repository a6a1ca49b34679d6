package install

import (
	"errors"
	"fmt"

	"github.com/quartet-kv/quartet/deploy/internal/etcddir"
)

// State is what Inspect has found in a data directory.
type State struct {
	// Unfinished is the refusal for the work directory of a command. The other fields are then not set.
	Unfinished error
	// Staged and Sealed report a Background restore before and after Seal. SealedData reports that the sealed
	// directory still holds a store or a log.
	Staged, Sealed, SealedData bool
	// Used reports a store or a log, and Log that the member has begun a Raft log.
	Used, Log bool
	// LogDisk is the refusal for a log whose disk is missing.
	LogDisk error
	// Foreign is the refusal for other data in a directory that is not Used.
	Foreign error

	Record    Record
	RecordErr error
	// Etcd describes etcd's files, and is incomplete if EtcdErr is set. WAL reports etcd's write-ahead log.
	Etcd    etcddir.Fingerprint
	EtcdErr error
	WAL     bool
	// Restored reports that one of etcd's tools has restored etcd's files since the Record was written.
	Restored bool
	// Original is the directory to which an earlier start has moved etcd's files, or "".
	Original string
	// Missing reports that a placeholder was found without data, and that the member has had no log since.
	Missing bool
	// PutBack reports that "member" was replaced after the member had written its placeholder.
	PutBack bool
}

// Action is what a start does with the data directory.
type Action string

const (
	// Open opens the directory as it is. A member without data starts empty.
	Open Action = "open"
	// Finish commits a sealed restore.
	Finish Action = "finish"
	// Import installs etcd's data.
	Import Action = "import"
)

// Decide chooses the action for a directory, or returns why a member must not start on it. It does no I/O.
func Decide(s State, c Config) (Action, error) {
	dir, r := c.Etcd.DataDir, s.Record
	switch {
	case s.Unfinished != nil:
		return "", s.Unfinished
	case s.SealedData && s.Log:
		return "", fmt.Errorf("the member has a Raft log and an unfinished restore; move %s away to keep the member's data", sealed.In(dir))
	case s.Sealed:
		return Finish, nil
	case s.Staged && !c.Backup && !s.Log && !s.WAL:
		return "", fmt.Errorf("%s is an unfinished restore: start with --restore-from, or move it away to start empty", Background.In(dir))
	case s.RecordErr != nil && !c.SelfHeal:
		return "", s.RecordErr
	case errors.Is(s.EtcdErr, etcddir.ErrInUse):
		return "", fmt.Errorf("%s: %w", dir, s.EtcdErr)
	case etcddir.IsUnreadable(s.EtcdErr) && s.mayNeedImport(c):
		return "", fmt.Errorf("etcd's files cannot be read, and may hold a restore or other data that this member lacks: %w. "+
			"To use them, change their owner to the user who runs the member; a restore then replaces the member's data and all later writes. "+
			"To start without them, move %s away", s.EtcdErr, c.Etcd.MemberDir())
	case s.LogDisk != nil && !s.Restored:
		return "", s.LogDisk
	case s.Missing && s.Foreign == nil && !s.WAL && !c.Joins && !c.SelfHeal:
		return "", MissingDataError(dir)
	case s.Used && !r.pending():
		return decideRestart(s, c)
	case s.WAL && c.SelfHeal && s.mayBeOutdated():
		return Open, nil
	case s.WAL:
		return Import, nil
	case r.pending():
		return "", fmt.Errorf("the import of etcd's data in %s is not complete, and the WAL in %s is gone: "+
			"put etcd's files back, or use another --data-dir", dir, c.Etcd.WALDir)
	case s.Original != "" && c.SelfHeal && s.Etcd.Transaction == 0 && s.EtcdErr == nil:
		return Open, nil // the member can join its peers, and forms no empty cluster
	case s.Original != "" && s.Foreign != nil && s.Etcd.Transaction == 0:
		return "", fmt.Errorf("%s has no store and no Raft log, and %s holds etcd's data without the writes since the import. "+
			"Replace the member, or move the data directory away and restore a backup. To import that data again, copy its files back (%w)",
			dir, s.Original, s.Foreign)
	case s.Foreign != nil:
		return "", s.Foreign
	}
	return Open, nil
}

// decideRestart chooses between the member's own data and the directory "member". It refuses if an operator may expect either.
func decideRestart(s State, c Config) (Action, error) {
	switch {
	case s.PutBack && s.EtcdErr == nil && s.Etcd.Transaction == 0:
		return "", fmt.Errorf("%[1]s was replaced by a copy, which holds only the placeholder and restores nothing; the data is in %[2]s and %[3]s. "+
			"To keep that data, move %[1]s away. To return to an earlier state, restore a snapshot or a copy of the whole data directory into an empty directory",
			c.Etcd.MemberDir(), c.path(LogDir), c.path(StoreDir))
	case s.EtcdErr != nil || s.Etcd.Transaction == 0: // the member does not need etcd's files
		return Open, nil
	case s.Record.Record == nil: // release 0.1.0 bootstrapped beside etcd's files, and clients may have written since
		return Open, nil
	case s.Restored:
		return Import, nil
	case s.Etcd.Transaction == s.Record.Transaction && !s.PutBack:
		return Open, nil
	}
	return "", fmt.Errorf("etcd, one of its tools or a copy has changed %s since Quartet last ran, so each may hold writes that the other lacks. "+
		"To keep Quartet's data, move that directory away. To import etcd's data, move %s and %s away on every member",
		c.Etcd.MemberDir(), c.path(LogDir), c.path(StoreDir))
}

// mayNeedImport reports whether a start might import etcd's files if they were readable. A member that ignored such
// files would accept writes, and lose them in the import at a later start.
func (s State) mayNeedImport(c Config) bool {
	if s.Record.Record == nil {
		return !s.Used // see decideRestart
	}
	hasOtherData := s.Used || s.WAL && c.SelfHeal
	return !hasOtherData || s.Record.pending() || !s.Record.matchesTimes(s.Etcd)
}

// mayBeOutdated reports whether the member may have served clients since etcd's files were last written.
func (s State) mayBeOutdated() bool {
	return s.RecordErr != nil || s.Record.GetTransaction() != 0 && !s.Record.pending() && (s.EtcdErr != nil || s.unchanged())
}

// unchanged reports whether the record describes etcd's present files.
func (s State) unchanged() bool {
	r := s.Record
	return r.Record != nil && r.Transaction == s.Etcd.Transaction && !r.rewritten(s.Etcd)
}
