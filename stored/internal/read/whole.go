package read

import (
	"context"
	"errors"
	"math"
	"slices"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/storepb"
	memory "github.com/quartet-kv/quartet/services/lib/budget"
)

const (
	// wholeMax is the number of large reads that hold their whole result at a time.
	wholeMax = 2
	// sharedShare is the part of the memory limit that such a read may take beside others.
	sharedShare = 16
)

// holding runs a read that holds its whole result in memory. read must return errLarge, and must have sent nothing, once take
// has refused it. If the read needs more than its share, it runs again alone, with all memory that the process has left.
func (s *Server) holding(ctx context.Context, read func(take func(now, later int64) bool) error) error {
	attempt := func(slots int64, take func(now, later int64) bool) error {
		err := s.whole.Acquire(ctx, slots)
		if err != nil {
			return err
		}
		defer s.whole.Release(slots)
		return read(take)
	}
	limit := s.state.MemoryLimit
	share := limit / sharedShare
	err := attempt(1, func(now, later int64) bool {
		share -= now + later
		return limit == 0 || share >= 0
	})
	if errors.Is(err, errLarge) && limit != 0 && share < 0 {
		allowance := memory.NewAllowance(limit)
		err = attempt(wholeMax, allowance.Take)
	}
	return err
}

// sendWhole evaluates a large read other than a range, and sends its body in pieces. The first piece has the number of
// key-values.
func (s *Server) sendWhole(r *storepb.ReadRequest, g grpc.ServerStreamingServer[storepb.ScanChunk]) error {
	return s.holding(g.Context(), func(take func(now, later int64) bool) error {
		var result storepb.ReadResult
		b := &budget{ctx: g.Context(), bytes: wholeBytesMax, keys: math.MaxInt, take: take}
		err := s.answerRead(r, b, &result)
		if err != nil {
			return err
		}
		keys := uint32(b.returned)
		for piece := range slices.Chunk(result.Body, ChunkBytesDefault) {
			err = g.Send(&storepb.ScanChunk{Kvs: piece, Keys: keys})
			if err != nil {
				return err
			}
			keys = 0
		}
		return g.Send(&storepb.ScanChunk{Last: true, Revision: result.Revision, RaftTerm: uint64(s.state.View().Term)})
	})
}
