package install

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/quartet-kv/quartet/deploy/internal/etcddir"
	"github.com/quartet-kv/quartet/proto/importpb"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// RecordName is the file that holds the Record.
const RecordName = "etcd-import.json"

// Record describes etcd's files at the last start, and the import of these files. Its Record is nil without the file.
type Record struct {
	*importpb.Record
	// copied reports that the file has lost its modification time, as it does in a plain copy of the
	// directory. The modification times in the fingerprint then say nothing.
	copied bool
	// changed is the file's status change time in Unix nanoseconds. The record was written no later than that.
	changed int64
}

// ReadRecord reads the record of a data directory. A missing file is no error.
func ReadRecord(dir string) (Record, error) {
	path := filepath.Join(dir, RecordName)
	raw, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return Record{}, nil
	}
	if err != nil {
		return Record{}, err
	}
	var stat unix.Stat_t
	err = unix.Stat(path, &stat)
	if err != nil {
		return Record{}, fmt.Errorf("stat %s: %w", path, err)
	}
	r := Record{Record: &importpb.Record{}, changed: stat.Ctim.Nano()}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(raw, r.Record); err != nil {
		return Record{}, fmt.Errorf("%s is corrupt: %w", path, err)
	}
	r.copied = stat.Mtim.Nano() != recordTime(r.files())
	return r, nil
}

// recordTime is the modification time that the record of these files has. A copy that rounds or loses the times of etcd's files
// changes this time too.
func recordTime(files etcddir.Fingerprint) int64 {
	return cmp.Or(files.Modified, files.DatabaseModified)
}

// files returns the fingerprint that the record holds.
func (r Record) files() etcddir.Fingerprint {
	return etcddir.Fingerprint{
		Transaction: r.GetTransaction(), Modified: r.GetModified(),
		DatabaseModified: r.GetDatabaseModified(), WALModified: r.GetWalModified(), DirModified: r.GetDirModified(),
	}
}

// rewritten reports whether etcd's files were replaced after the record was written. Without a snapshot file, two
// modification times must differ, because etcd, a tool or a copy of one file can change each time alone.
func (r Record) rewritten(now etcddir.Fingerprint) bool {
	was := r.files()
	switch {
	case r.copied:
		return false
	case now.Modified != 0 || was.DatabaseModified == 0:
		return now.Modified != was.Modified
	case now.WALModified == was.WALModified:
		return false
	case now.Transaction == was.Transaction:
		return now.DatabaseModified != was.DatabaseModified
	}
	return now.DirModified != was.DirModified // etcd itself changes the database and the WAL, but not the directory
}

// matchesTimes reports whether unreadable files are the recorded ones, judging by the modification times that are
// visible. Often that is only the time of the directory "member", which a restore replaces.
func (r Record) matchesTimes(now etcddir.Fingerprint) bool {
	was := r.files()
	if was.Transaction == 0 || now.DirModified == 0 {
		return false
	}
	if was.DirModified == 0 { // releases up to 0.4.0 lack these times, so the files must be older than the record
		return max(now.DirModified, now.DatabaseModified, now.WALModified) <= r.changed
	}
	same := func(visible, recorded int64) bool { // tar rounds times down to seconds
		return visible == 0 || visible == recorded || visible == recorded-recorded%int64(time.Second)
	}
	return same(now.DirModified, was.DirModified) && same(now.DatabaseModified, was.DatabaseModified) && same(now.WALModified, was.WALModified)
}

// pending reports that an import has begun and is not complete.
func (r Record) pending() bool { return r.GetBallot() != nil && r.Ballot.Result == nil }

// writeRecord replaces the record atomically, and sets its modification time to recordTime.
func writeRecord(c Config, files etcddir.Fingerprint, ballot *importpb.Ballot) error {
	raw, err := protojson.MarshalOptions{Multiline: true}.Marshal(&importpb.Record{
		Transaction: files.Transaction, Modified: files.Modified, Ballot: ballot,
		DatabaseModified: files.DatabaseModified, WalModified: files.WALModified, DirModified: files.DirModified,
	})
	if err != nil {
		return err
	}
	path := c.path(RecordName)
	if err := errors.Join(c.FS.MkdirAll(c.Etcd.DataDir, filesys.DirMode), filesys.ReplaceFile(c.FS, path, raw)); err != nil {
		return fmt.Errorf("write %s: %w", RecordName, err)
	}
	// A record without this time looks copied, which never makes a member replace its data.
	_ = os.Chtimes(path, time.Time{}, time.Unix(0, recordTime(files)))
	return nil
}
