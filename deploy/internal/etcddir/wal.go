package etcddir

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
)

// raftLog is the content of a WAL from its last snapshot on.
type raftLog struct {
	cluster, member uint64
	term, commit    uint64
	snapshot        Position
	entries         []*raftpb.Entry
}

func (l *raftLog) last() Position {
	if len(l.entries) == 0 {
		return l.snapshot
	}
	e := l.entries[len(l.entries)-1]
	return Position{Term: e.GetTerm(), Index: e.GetIndex()}
}

// termAt returns the term of an entry that is at or after the snapshot.
func (l *raftLog) termAt(index uint64) uint64 {
	for _, e := range l.entries {
		if e.GetIndex() == index {
			return e.GetTerm()
		}
	}
	return l.snapshot.Term
}

// readWAL reads a WAL. Like etcd, it ignores a torn record at the end of the last file.
func readWAL(dir string) (*raftLog, error) {
	if err := checkClosedFiles(dir); err != nil {
		return nil, err
	}
	snapshots, err := wal.ValidSnapshotEntries(logger, dir)
	if err != nil {
		return nil, err
	}
	if len(snapshots) == 0 {
		return nil, errors.New("it has no snapshot record, so a file is missing or truncated")
	}
	start := snapshots[len(snapshots)-1]
	w, err := wal.OpenForRead(logger, dir, start)
	if err != nil {
		return nil, err
	}
	defer w.Close()
	metadata, state, entries, err := w.ReadAll()
	if err != nil {
		return nil, err
	}
	var id pb.Metadata
	if err := proto.Unmarshal(metadata, &id); err != nil {
		return nil, err
	}
	return &raftLog{
		cluster: id.GetClusterID(), member: id.GetNodeID(), term: state.GetTerm(), commit: state.GetCommit(),
		snapshot: Position{Term: start.GetTerm(), Index: start.GetIndex()}, entries: entries,
	}, nil
}

// checkClosedFiles verifies that every file but the last ends with a whole record. A WAL that is
// opened for reading takes a truncated record in any file for the end of the log.
func checkClosedFiles(dir string) error {
	names, err := fileutil.ReadDir(dir, fileutil.WithExt(".wal"))
	if err != nil || len(names) == 0 {
		return err
	}
	for _, name := range names[:len(names)-1] {
		if err := checkFile(filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("%s is corrupt: %w", name, err)
		}
	}
	return nil
}

func checkFile(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	decoder := wal.NewDecoder(fileutil.NewFileReader(f))
	for {
		var record walpb.Record
		if err := decoder.Decode(&record); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if record.GetType() == wal.CrcType {
			decoder.UpdateCRC(record.GetCrc())
		}
	}
}
