package consensusd

import (
	"context"
	"io"

	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/lib/pace"
	"github.com/quartet-kv/quartet/services/lib/receive"
)

// readIndexes implements the ReadIndexes service.
type readIndexes struct {
	consensuspb.UnimplementedReadIndexesServer
	c *instance
}

// Stream implements consensuspb.ReadIndexesServer. One goroutine passes the requests to the node, and the handler
// sends the results. A caller that closes its side of the stream still receives all responses.
func (s *readIndexes) Stream(stream consensuspb.ReadIndexes_StreamServer) error {
	ctx := stream.Context()
	caller := logid.CallerHistory(ctx)
	// pending has a token for each request whose result has not been taken, so results always has room.
	pending := make(chan struct{}, pace.RoundsMax)
	results := make(chan node.ReadResult, pace.RoundsMax)
	ended := make(chan error, 1)
	go func() { // ends with the stream
		ended <- receive.Each(stream, func(*consensuspb.ReadIndexRequest) error { return s.start(ctx, pending, results) })
	}()
	for open := true; open || len(pending) > 0; {
		var err error
		select {
		case result := <-results:
			<-pending
			err = s.respond(stream, caller, result)
		case err = <-ended:
			open = false
			err = errs.Ignore(io.EOF, err)
		case <-s.c.node.Stopped():
			err = errs.ErrStopped
		case <-ctx.Done():
			err = ctx.Err()
		}
		if err != nil {
			return asStatus(err)
		}
	}
	return nil
}

// start passes a request to the node as soon as pending has room.
func (s *readIndexes) start(ctx context.Context, pending chan<- struct{}, results chan<- node.ReadResult) error {
	select {
	case pending <- struct{}{}:
		return s.c.node.StartReadIndex(ctx, results)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// respond sends the response to one request, or returns the error that ends the stream.
func (s *readIndexes) respond(stream consensuspb.ReadIndexes_StreamServer, caller logid.History, result node.ReadResult) error {
	if result.Err != nil {
		return result.Err
	}
	status, _ := s.c.node.Observe()
	if caller.Differs(logid.HistoryOf(status)) {
		return errs.ErrNotLeader
	}
	return stream.Send(s.c.readIndexResponse(result.Point))
}

func (c *instance) readIndexResponse(point node.ReadPoint) *consensuspb.ReadIndexResponse {
	at := logid.ID{Epoch: logid.Epoch(c.storage.ID.Epoch), Index: point.Index, Term: point.Term}
	return &consensuspb.ReadIndexResponse{Read: c.node.Identify(at).Proto(), Term: uint64(point.Term)}
}
