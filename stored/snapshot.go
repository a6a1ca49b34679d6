package stored

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/stored/internal/etcdfile"
)

const (
	// snapshotChunkBytes is what etcd sends at a time.
	snapshotChunkBytes = 32 << 10
	// snapshotMarginBytes is the disk space that a snapshot leaves free above the reserve. It covers a
	// new segment of the Raft log, and the writes between two checks.
	snapshotMarginBytes = 96 << 20
	// snapshotCheckInterval is the time between two checks of the free space while a snapshot is sent.
	snapshotCheckInterval = 50 * time.Millisecond
)

var errSnapshotRoom = errors.New("quartet: not enough disk space for a snapshot")

// snapshot serves a Snapshot call.
func (s *Stored) snapshot(in *instance, g grpc.ServerStreamingServer[storepb.SnapshotChunk]) error {
	err := s.sendSnapshot(in, g)
	if !errors.Is(err, errSnapshotRoom) {
		return err
	}
	s.log.Warn("saving a snapshot failed; the store keeps serving", "err", err)
	return status.Error(codes.ResourceExhausted, err.Error())
}

// sendSnapshot writes the state to a temporary file and sends that file. It fails, and removes the
// file, as soon as the disk has less free space than the reserve and the margin.
func (s *Stored) sendSnapshot(in *instance, g grpc.ServerStreamingServer[storepb.SnapshotChunk]) (err error) {
	dir, err := s.dir.MkdirTemp()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	// The file is larger than the keys and their history, so this refuses no snapshot that would fit.
	if err := s.checkSnapshotRoom(dir, in.state.RetainedBytes()); err != nil {
		return err
	}
	path := filepath.Join(dir, "snapshot.db")
	checkRoom := func() error { return s.checkSnapshotRoom(dir, 0) }
	if err := in.writeSnapshot(g.Context(), path, checkRoom); err != nil {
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
	// A slow client can block the sender indefinitely, so another goroutine watches the disk.
	sending, stop := context.WithCancel(g.Context())
	watched := make(chan error, 1)
	go func() { watched <- s.truncateWithoutRoom(sending, path, checkRoom) }()
	err = sendFile(g, f, info.Size())
	stop()
	if noRoom := <-watched; err != nil {
		return cmp.Or(noRoom, err)
	}
	return nil
}

// checkSnapshotRoom returns errSnapshotRoom unless a snapshot may write that many more bytes to dir.
func (s *Stored) checkSnapshotRoom(dir string, bytes int64) error {
	free, err := s.deps.freeSpace(dir)
	if err != nil {
		return fmt.Errorf("read the free space of %s: %w", dir, err)
	}
	kept := s.reserveBytes() + snapshotMarginBytes
	if free-kept >= bytes {
		return nil
	}
	reason := fmt.Sprintf("the member's disk has %d MiB free, and %d MiB must stay free for writes", free>>20, kept>>20)
	if bytes > 0 {
		reason = fmt.Sprintf("it needs a temporary file of at least %d MiB, but %s", (bytes-1)>>20+1, reason)
	}
	return fmt.Errorf("%w: %s", errSnapshotRoom, reason)
}

// truncateWithoutRoom empties a file as soon as checkRoom fails, and returns that error. It returns
// nil when ctx ends.
func (s *Stored) truncateWithoutRoom(ctx context.Context, path string, checkRoom func() error) error {
	tick := s.deps.Clock.Ticker(snapshotCheckInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C():
			if err := checkRoom(); err != nil {
				return errors.Join(err, os.Truncate(path, 0))
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// sendFile sends that many bytes of a file in chunks. It fails if the file has been truncated.
func sendFile(g grpc.ServerStreamingServer[storepb.SnapshotChunk], f *os.File, bytes int64) error {
	for left := bytes; left > 0; {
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

// writeSnapshot writes a checkpoint that includes everything that was applied before the call. It
// stops if checkRoom returns an error.
func (in *instance) writeSnapshot(ctx context.Context, path string, checkRoom func() error) error {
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
			return cmp.Or(ctx.Err(), checkRoom())
		},
	})
	if err != nil && !in.pins.Extend(pos) {
		return errs.ErrExportGone // a purge may have caused the error
	}
	return in.rows.Report(err)
}
