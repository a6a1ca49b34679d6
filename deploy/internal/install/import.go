package install

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/importpb"
)

// StageImport is Stage for the action Import. It fails if another process has acted on the directory since Inspect.
func (p Plan) StageImport() (*Work, error) {
	dir := p.Config.Etcd.DataDir
	w, err := Stage(p.Config.FS, dir, etcdImport)
	if err != nil {
		return nil, err
	}
	if now, err := ReadRecord(dir); err != nil || !proto.Equal(now.Record, p.State.Record.Record) {
		return nil, errors.Join(err, fmt.Errorf("another process uses the data directory %s", dir), w.Close())
	}
	return w, nil
}

// EarlierVote returns the vote of an interrupted import of the same files, or 0.
func (p Plan) EarlierVote() uint64 {
	if p.State.Record.pending() && p.State.unchanged() {
		return p.State.Record.Ballot.Vote
	}
	return 0
}

// SaveBallot records a step of an import. A ballot with a result commits the work directory. An earlier ballot moves
// the member's previous data aside, so that the data is not served if an operator removes the record to vote again.
func (p Plan) SaveBallot(w *Work, ballot *importpb.Ballot, log *slog.Logger) error {
	if ballot.Result != nil {
		if err := w.Commit(); err != nil {
			return err
		}
	} else if aside, err := w.moveAside(installed); err != nil {
		return fmt.Errorf("move the member's previous data aside: %w", err)
	} else if aside != "" {
		log.Warn("etcd's files replace the member's previous data, which was moved aside", "to", aside)
	}
	return writeRecord(p.Config, p.State.Etcd, ballot)
}

// RecordEtcd records etcd's present files for the action Open, so that a later start notices their change.
func (p Plan) RecordEtcd(log *slog.Logger) error {
	s, r := p.State, p.State.Record
	if s.RecordErr != nil {
		log.Warn("reading "+RecordName+" failed; this member imports nothing and replaces the file", "err", s.RecordErr)
	}
	ballot := r.GetBallot()
	if !s.Log {
		ballot = nil // the operator has removed the imported data
	}
	if ballot == nil && s.Etcd.Transaction != 0 {
		log.Warn("the data directory also holds data of etcd, which this member does not serve", "dir", p.Config.Etcd.MemberDir())
	}
	// Missing files may come back, and must not look like a new restore then.
	s.Etcd.WALModified = cmp.Or(s.Etcd.WALModified, r.GetWalModified())
	if r.Record != nil && s.Etcd.Transaction == 0 {
		s.Etcd, r.copied = r.files(), false
	}
	if s.EtcdErr != nil && (s.Used || s.WAL) {
		return nil
	}
	if r.Record != nil && !r.copied && r.files() == s.Etcd && ballot == r.GetBallot() {
		return nil
	}
	return writeRecord(p.Config, s.Etcd, ballot)
}
