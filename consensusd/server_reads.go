package consensusd

import (
	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/services/receive"
)

// readIndexes implements the ReadIndexes service.
type readIndexes struct {
	consensuspb.UnimplementedReadIndexesServer
	c *instance
}

// Stream implements consensuspb.ReadIndexesServer.
func (s *readIndexes) Stream(stream consensuspb.ReadIndexes_StreamServer) error {
	ctx := stream.Context()
	caller := logid.CallerHistory(ctx)
	return asStatus(withoutEOF(receive.Each(stream, func(*consensuspb.ReadIndexRequest) error {
		point, err := s.c.node.ReadIndex(ctx)
		if err != nil {
			return err
		}
		if status, _ := s.c.node.Observe(); caller.Differs(logid.HistoryOf(status)) {
			return errs.ErrNotLeader
		}
		return stream.Send(s.c.readIndexResponse(point))
	})))
}

func (c *instance) readIndexResponse(point node.ReadPoint) *consensuspb.ReadIndexResponse {
	at := logid.ID{Epoch: logid.Epoch(c.storage.ID.Epoch), Index: point.Index, Term: point.Term}
	return &consensuspb.ReadIndexResponse{Read: c.node.Identify(at).Proto(), Term: uint64(point.Term)}
}
