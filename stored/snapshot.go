package stored

import (
	"errors"
	"io"
	"os"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/stored/internal/etcdfile"
)

// snapshotChunkBytes is what etcd sends at a time.
const snapshotChunkBytes = 32 << 10

// snapshot sends the state, by way of a file.
func (s *Stored) snapshot(l *life, g grpc.ServerStreamingServer[storepb.SnapshotChunk]) (err error) {
	dir, err := s.dir.MkdirTemp()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	path := dir + "/snapshot.db"
	if err := l.writeSnapshot(g, path); err != nil {
		return err
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	for left := info.Size(); left > 0; {
		blob := make([]byte, min(left, snapshotChunkBytes))
		if _, err := io.ReadFull(f, blob); err != nil {
			return err
		}
		left -= int64(len(blob))
		if err := g.Send(&storepb.SnapshotChunk{Blob: blob, Remaining: uint64(left)}); err != nil {
			return err
		}
	}
	return nil
}

func (l *life) writeSnapshot(g grpc.ServerStreamingServer[storepb.SnapshotChunk], path string) error {
	ctx := g.Context()
	// What was applied before the call is in the file.
	if err := l.pipeline.WaitSynced(ctx, l.state.View().Log.Index); err != nil {
		return err
	}
	pos := l.pins.Take(l.rows.Synced)
	defer l.pins.Release(pos)
	meta, floor, err := l.state.MetaAt(pos.Stamp)
	if err != nil {
		return err
	}
	err = etcdfile.Write(path, etcdfile.Source{
		Rows: l.rows, At: pos.Stamp, Floor: floor, Meta: meta,
		Proceed: func() error {
			if !l.pins.Extend(pos) {
				return errs.ErrExportGone
			}
			clock.Rest()
			return ctx.Err()
		},
	})
	if err != nil && !l.pins.Extend(pos) {
		return errs.ErrExportGone // a purge may have caused the error
	}
	return l.rows.Report(err)
}
