// Package etcddir reads the data directory of a stopped member of etcd 3.4 to 3.7, with etcd's own
// packages. It never writes to etcd's files.
//
// The directory holds a database and a write-ahead log (WAL). The database contains the entries up
// to its consistent index. After a crash the WAL has later entries, which may be acknowledged.
package etcddir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"syscall"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"go.etcd.io/etcd/server/v3/storage/datadir"
	"go.etcd.io/etcd/server/v3/storage/wal"
)

// Config holds the settings of etcd that say where its files are and how its entries are applied.
type Config struct {
	DataDir, WALDir string
	// LearnersMax is --max-learners, and ElectionTimeout determines the minimum TTL of a lease.
	LearnersMax     int
	ElectionTimeout time.Duration
}

// HasWAL reports whether the directory may be that of an existing etcd member. An unreadable member/wal counts as a
// WAL. An unreadable --wal-dir does not, because Quartet keeps its own log there too.
func (c Config) HasWAL() bool {
	_, err := os.ReadDir(c.WALDir)
	return wal.Exist(c.WALDir) || IsUnreadable(err) && c.WALDir == datadir.ToWALDir(c.DataDir)
}

// IsUnreadable reports whether an error leaves the content of a file unknown. A missing or corrupt file has other errors.
func IsUnreadable(err error) bool {
	return errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EIO)
}

// MemberDir is the directory of etcd's files.
func (c Config) MemberDir() string { return datadir.ToMemberDir(c.DataDir) }

// Position identifies an entry of a Raft log.
type Position struct{ Term, Index uint64 }

// Dir is the content of a data directory.
type Dir struct {
	ClusterID, MemberID uint64
	// Term is the member's current Raft term.
	Term uint64
	// Last is the last entry of the log, committed or not.
	Last Position
	// Commit is the index of the last entry that the member knows to be committed.
	Commit uint64
	// CommitTerm is the term of that entry.
	CommitTerm uint64
	// Committed is the membership after the entries that the member knows to be committed. Latest is
	// the membership after all entries.
	Committed, Latest Members
	// Restored reports that a restore tool made the directory and that etcd has added no entry to it.
	Restored bool

	config Config
	log    *raftLog
	db     database
}

// Read reads the WAL and the membership.
func Read(c Config) (d *Dir, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("read etcd's data in %s: %w", c.DataDir, err)
		}
	}()
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer recoverCorruption(&err)
	d = &Dir{config: c}
	// The database comes first, because its lock shows whether etcd still runs.
	if d.db, err = readDatabase(datadir.ToBackendFileName(c.DataDir)); err != nil {
		return nil, err
	}
	if d.log, err = readWAL(c.WALDir); err != nil {
		return nil, fmt.Errorf("the WAL in %s: %w", c.WALDir, err)
	}
	if err := d.followSnapshot(); err != nil {
		return nil, err
	}
	d.ClusterID, d.MemberID, d.Last = d.log.cluster, d.log.member, d.log.last()
	d.Term, d.Commit = max(d.log.term, d.Last.Term), min(max(d.log.commit, d.db.applied), d.Last.Index)
	d.CommitTerm = d.log.termAt(d.Commit)
	d.Restored = d.Term == 1 && d.Last.Index > 0 && len(d.log.entries) == 0
	if slices.Contains(d.db.corrupt, d.MemberID) || slices.Contains(d.db.corrupt, 0) {
		return nil, errors.New("etcd has raised a CORRUPT alarm for this member: repair or replace the member with etcd, and disarm the alarm")
	}
	return d, d.readMembership()
}

// followSnapshot switches to the database that a leader sent, if etcd stopped before it installed that file.
func (d *Dir) followSnapshot() error {
	index := d.log.snapshot.Index
	if d.db.applied >= index {
		return nil
	}
	sent, err := readDatabase(filepath.Join(datadir.ToSnapDir(d.config.DataDir), fmt.Sprintf("%016x.snap.db", index)))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("the database ends at entry %d, but the WAL continues after entry %d: they do not belong together", d.db.applied, index)
	}
	d.db = sent
	return err
}

// Fingerprint tells whether etcd's files have changed.
type Fingerprint struct {
	// Transaction is the ID of the last transaction of the database. It changes when etcd runs.
	Transaction uint64
	// Modified is the modification time of the first snapshot file of term 1. The restore of etcd 3.4 to 3.7 writes that
	// file and nothing modifies it, so the time tells two restores of the same snapshot apart.
	Modified int64
	// These are the modification times of the database, of the first WAL file and of the directory "member".
	DatabaseModified, WALModified, DirModified int64
}

// ReadFingerprint returns the zero Fingerprint if there is no database, and ErrInUse while etcd runs. The times are in
// Unix nanoseconds, and 0 for a missing file. If a file is unreadable, the error comes with the fields that are known.
func ReadFingerprint(c Config) (f Fingerprint, err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer recoverCorruption(&err)
	db, err := readDatabase(datadir.ToBackendFileName(c.DataDir))
	if errors.Is(err, fs.ErrNotExist) {
		return f, nil
	}
	if err != nil && !IsUnreadable(err) {
		return f, err
	}
	modified := func(dir, pattern string) int64 {
		nanos, statErr := firstModified(dir, pattern)
		err = cmp.Or(err, statErr)
		return nanos
	}
	snap := datadir.ToSnapDir(c.DataDir)
	f = Fingerprint{
		Transaction: db.transaction, Modified: modified(snap, "0000000000000001-*.snap"),
		DatabaseModified: modified(snap, "db"), WALModified: modified(c.WALDir, "*.wal"), DirModified: modified(c.DataDir, "member"),
	}
	return f, err
}

// firstModified returns the modification time of the first entry of dir that matches pattern, or 0.
func firstModified(dir, pattern string) (int64, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	for _, e := range entries {
		match, _ := filepath.Match(pattern, e.Name())
		if !match {
			continue
		}
		info, err := os.Stat(filepath.Join(dir, e.Name()))
		if err != nil {
			return 0, err
		}
		return info.ModTime().UnixNano(), nil
	}
	return 0, err
}

// logger makes etcd's packages panic where they would exit the process.
var logger = zap.NewNop().WithOptions(zap.WithFatalHook(zapcore.WriteThenPanic))

// recoverCorruption turns a panic into an error. etcd and bbolt panic on data that they cannot decode.
func recoverCorruption(err *error) {
	if cause := recover(); cause != nil {
		*err = fmt.Errorf("a file is corrupt: %v", cause)
	}
}
