package httpapi

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// requestBody is the body of a request, with the context of the request's call. A decoder gets nothing else.
type requestBody struct {
	*flow.Body
	ctx    context.Context
	cancel context.CancelCauseFunc
	// drains is true for a watch over HTTP/1. A watch continues after a malformed request, and net/http notices that the
	// client has left only at the end of the body.
	drains bool
	ended  atomic.Bool
}

// Read implements io.Reader. It repeats io.EOF, because net/http closes a complete body at the first response.
func (b *requestBody) Read(p []byte) (int, error) {
	if b.ended.Load() {
		return 0, io.EOF
	}
	n, err := b.Body.Read(p)
	if errors.Is(err, io.EOF) {
		b.ended.Store(true)
	}
	return n, err
}

// abandon disposes of the rest of the body after the decoder has stopped with err.
func (b *requestBody) abandon(err error) {
	final := errors.Is(err, errMessageTooLarge) || errors.Is(err, errs.ErrRequestTooManyRequests)
	if final {
		b.cancel(err)
	}
	socket, ok := b.ReadCloser.(*io.PipeReader)
	switch {
	case ok:
		socket.Close() // a blocked writer would not notice that the client has left
	case b.drains && !final && !b.ended.Load():
		_, err = io.CopyN(io.Discard, b.ReadCloser, flow.DiscardBytesMax)
		if !errors.Is(err, io.EOF) {
			b.cancel(err)
		}
	}
}

// streamBodyKey is the context key for the requestBody of a stream over HTTP/1.
type streamBodyKey struct{}

// keepReading lets a stream over HTTP/1 read further requests after its response has begun. net/http discards them unless
// the connection closes after the response. With its full-duplex mode, a stream could not end before its body.
//
// keepReading is a forward-response option of grpc-gateway, which calls it with a nil message at the start of a stream.
func keepReading(ctx context.Context, w http.ResponseWriter, m proto.Message) error {
	if m != nil {
		return nil
	}
	body, ok := ctx.Value(streamBodyKey{}).(*requestBody)
	if ok && !body.ended.Load() {
		w.Header().Set("Connection", "close")
	}
	return nil
}
