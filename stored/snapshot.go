package stored

import (
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/stored/internal/etcdfile"
	"github.com/quartet-kv/quartet/stored/internal/transfer"
)

const (
	// snapshotChunkBytes is the size of one message.
	snapshotChunkBytes = 128 << 10
	// A store accepts snapshotCallsMax calls, and reads for snapshotsRunningMax of them at a time.
	snapshotCallsMax    = 32
	snapshotsRunningMax = 4
	// snapshotHeadroomBytes is the free space above the reserve that a snapshot needs to delay a purge for long.
	snapshotHeadroomBytes = 256 << 20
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
	hold := in.pins.Hold(in.rows.Synced, func() bool {
		free, err := s.freeBytes()
		return err == nil && free < s.reserveBytes()+snapshotHeadroomBytes
	})
	defer hold.Release()
	out := snapshotStream{in: in, stream: g, hold: hold, turns: s.snapshotTurns}
	err := out.send()
	if err != nil && hold.Dropped() {
		return errs.ErrExportGone // a purge may have caused the error
	}
	return in.rows.Report(err)
}

// snapshotStream sends the state at a pinned position.
type snapshotStream struct {
	in     *instance
	stream grpc.ServerStreamingServer[storepb.SnapshotChunk]
	hold   *transfer.Hold
	turns  chan struct{}
	chunk  []byte
	left   int64 // bytes that Write has not received yet
}

func (s *snapshotStream) send() error {
	meta, floor, err := s.in.state.MetaAt(s.hold.Stamp)
	if err != nil {
		return err
	}
	rows, err := s.in.rows.Select(s.hold.Stamp, floor, meta, s.proceed)
	if err != nil {
		return err
	}
	snapshot, err := etcdfile.Plan(etcdfile.Source{Rows: s.in.rows, At: s.hold.Stamp, Floor: floor, Meta: meta}, rows)
	if err != nil {
		return err
	}
	s.left = snapshot.Bytes()
	return snapshot.Write(s)
}

// proceed fails if a purge has dropped the hold or the call has ended.
func (s *snapshotStream) proceed() error {
	if s.hold.Dropped() {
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
				<-s.turns // a paused client must not hold up the others
				err = s.stream.Send(&storepb.SnapshotChunk{Blob: s.chunk, Remaining: uint64(s.left)})
				s.turns <- struct{}{}
			}
			s.chunk = nil
		}
	}
	return written, err
}
