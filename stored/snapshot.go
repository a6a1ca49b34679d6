package stored

import (
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/etcdfile"
)

const (
	// snapshotChunkBytes is the size of one message.
	snapshotChunkBytes = 128 << 10
	// A store accepts snapshotCallsMax calls, and serves snapshotsRunningMax of them at a time.
	snapshotCallsMax    = 32
	snapshotsRunningMax = 4
)

// snapshot waits for its turn, and streams a checkpoint with everything that was applied before the call.
func (s *Stored) snapshot(in *instance, g grpc.ServerStreamingServer[storepb.SnapshotChunk]) error {
	defer s.snapshotCalls.Add(-1)
	if s.snapshotCalls.Add(1) > snapshotCallsMax {
		return errs.ErrTooManyRequests
	}
	select {
	case s.snapshotTurns <- struct{}{}:
		defer func() { <-s.snapshotTurns }()
	case <-g.Context().Done():
		return g.Context().Err()
	}
	if err := in.pipeline.WaitSynced(g.Context(), in.state.View().Log.Index); err != nil {
		return err
	}
	out := snapshotStream{in: in, stream: g, pos: in.pins.Take(in.rows.Synced)}
	defer in.pins.Release(out.pos)
	err := out.send()
	if err != nil && !in.pins.Extend(out.pos) {
		return errs.ErrExportGone // a purge may have caused the error
	}
	return in.rows.Report(err)
}

// snapshotStream sends the state at a pinned position.
type snapshotStream struct {
	in     *instance
	stream grpc.ServerStreamingServer[storepb.SnapshotChunk]
	pos    engine.Position
	chunk  []byte
	left   int64 // bytes that Write has not received yet
}

func (s *snapshotStream) send() error {
	meta, floor, err := s.in.state.MetaAt(s.pos.Stamp)
	if err != nil {
		return err
	}
	rows, err := s.in.rows.Select(s.pos.Stamp, floor, meta, s.proceed)
	if err != nil {
		return err
	}
	snapshot, err := etcdfile.Plan(etcdfile.Source{Rows: s.in.rows, At: s.pos.Stamp, Floor: floor, Meta: meta}, rows)
	if err != nil {
		return err
	}
	s.left = snapshot.Bytes()
	return snapshot.Write(s)
}

// proceed renews the pin. It fails if the pin has expired or the call has ended.
func (s *snapshotStream) proceed() error {
	if !s.in.pins.Extend(s.pos) {
		return errs.ErrExportGone
	}
	return s.stream.Context().Err()
}

// Write implements io.Writer. Each chunk has its own memory, because a receiver in this process keeps it.
func (s *snapshotStream) Write(b []byte) (written int, err error) {
	for written < len(b) && err == nil {
		if s.chunk == nil {
			s.chunk = make([]byte, 0, snapshotChunkBytes)
		}
		n := min(len(b)-written, snapshotChunkBytes-len(s.chunk))
		s.chunk = append(s.chunk, b[written:written+n]...)
		written, s.left = written+n, s.left-int64(n)
		if len(s.chunk) == snapshotChunkBytes || s.left == 0 {
			if err = s.proceed(); err == nil {
				err = s.stream.Send(&storepb.SnapshotChunk{Blob: s.chunk, Remaining: uint64(s.left)})
			}
			s.chunk = nil
		}
	}
	return written, err
}
