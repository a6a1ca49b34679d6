package etcdimport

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
	"github.com/quartet-kv/quartet/services/durable"
)

const recordName = "etcd-import.json"

// record is the content of the file recordName. Its Record is nil if the file does not exist.
type record struct {
	*importpb.Record
	// copied reports that the file has lost its modification time, as it does in a plain copy of the
	// directory. The modification time in the fingerprint then says nothing.
	copied bool
}

func readRecord(dir string) (record, error) {
	path := filepath.Join(dir, recordName)
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return record{}, nil
	}
	if err != nil {
		return record{}, err
	}
	raw, err := os.ReadFile(path)
	if err != nil {
		return record{}, err
	}
	r := record{Record: &importpb.Record{}}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(raw, r.Record); err != nil {
		return record{}, fmt.Errorf("%s is corrupt: %w", path, err)
	}
	r.copied = info.ModTime().UnixNano() != r.Modified
	return r, nil
}

// pending reports that an import has begun and is not complete.
func (r record) pending() bool { return r.GetBallot() != nil && r.Ballot.Result == nil }

// writeRecord replaces the record atomically. The file gets the modification time of the fingerprint.
func writeRecord(dir string, files etcddir.Fingerprint, ballot *importpb.Ballot) error {
	raw, err := protojson.MarshalOptions{Multiline: true}.Marshal(&importpb.Record{Transaction: files.Transaction, Modified: files.Modified, Ballot: ballot})
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	path := filepath.Join(dir, recordName)
	if err := durable.WriteFile(path, raw, 0o600); err != nil {
		return err
	}
	// A record without this time looks copied, which never makes a member replace its data.
	_ = os.Chtimes(path, time.Time{}, time.Unix(0, files.Modified))
	return nil
}
