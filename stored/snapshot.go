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
func (s *Stored) snapshot(in *instance, g grpc.ServerStreamingServer[storepb.SnapshotChunk]) (err error) {
	dir, err := s.dir.MkdirTemp()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	path := dir + "/snapshot.db"
	if err := in.writeSnapshot(g, path); err != nil {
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

func (in *instance) writeSnapshot(g grpc.ServerStreamingServer[storepb.SnapshotChunk], path string) error {
	ctx := g.Context()
	// What was applied before the call is in the file.
	if err := in.pipeline.WaitSynced(ctx, in.state.View().Log.Index); err != nil {
		return err
	}
	pos := in.pins.Take(in.rows.Synced)
	defer in.pins.Release(pos)
	meta, floor, err := in.state.MetaAt(pos.Stamp)
	if err != nil {
		return err
	}
	err = etcdfile.Write(path, etcdfile.Source{
		Rows: in.rows, At: pos.Stamp, Floor: floor, Meta: meta,
		Proceed: func() error {
			if !in.pins.Extend(pos) {
				return errs.ErrExportGone
			}
			clock.Rest()
			return ctx.Err()
		},
	})
	if err != nil && !in.pins.Extend(pos) {
		return errs.ErrExportGone // a purge may have caused the error
	}
	return in.rows.Report(err)
}
