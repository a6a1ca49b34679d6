package install

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/quartet-kv/quartet/deploy/internal/etcddir"
	"github.com/quartet-kv/quartet/proto/importpb"
	"github.com/quartet-kv/quartet/services/filesys"
)

// RecordName is the file that holds the Record.
const RecordName = "etcd-import.json"

// Record describes etcd's files at the last start, and the import of these files. Its Record is nil without the file.
type Record struct {
	*importpb.Record
	// copied reports that the file has lost its modification time, as it does in a plain copy of the
	// directory. The modification time in the fingerprint then says nothing.
	copied bool
}

// ReadRecord reads the record of a data directory.
func ReadRecord(dir string) (Record, error) {
	path := filepath.Join(dir, RecordName)
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return Record{}, nil
	}
	if err != nil {
		return Record{}, err
	}
	raw, err := os.ReadFile(path)
	if err != nil {
		return Record{}, err
	}
	r := Record{Record: &importpb.Record{}}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(raw, r.Record); err != nil {
		return Record{}, fmt.Errorf("%s is corrupt: %w", path, err)
	}
	r.copied = info.ModTime().UnixNano() != r.Modified
	return r, nil
}

// pending reports that an import has begun and is not complete.
func (r Record) pending() bool { return r.GetBallot() != nil && r.Ballot.Result == nil }

// writeRecord replaces the record atomically. The file gets the modification time of the fingerprint.
func writeRecord(c Config, files etcddir.Fingerprint, ballot *importpb.Ballot) error {
	raw, err := protojson.MarshalOptions{Multiline: true}.Marshal(&importpb.Record{Transaction: files.Transaction, Modified: files.Modified, Ballot: ballot})
	if err != nil {
		return err
	}
	path := c.path(RecordName)
	if err := errors.Join(c.FS.MkdirAll(c.Etcd.DataDir, filesys.DirMode), filesys.ReplaceFile(c.FS, path, raw)); err != nil {
		return fmt.Errorf("write %s: %w", RecordName, err)
	}
	// A record without this time looks copied, which never makes a member replace its data.
	_ = os.Chtimes(path, time.Time{}, time.Unix(0, files.Modified))
	return nil
}
