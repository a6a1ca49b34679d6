package flow

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strconv"

	"google.golang.org/grpc/metadata"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

const (
	// requestIDKey names the JSON request for which the gateway calls itself. It is trusted only on the loopback connection.
	requestIDKey = "quartet-request-id"
	// jsonRequestFactor is the memory of a JSON request that is being decoded and passed on, relative to its text.
	jsonRequestFactor = 3
	// DiscardBytesMax limits how much of a refused JSON request is read.
	DiscardBytesMax = 1 << 30
)

// ServeJSON counts a JSON request while next serves it, or returns the error with which the caller must refuse it. A read
// of the body can fail with that error too. next must make its gRPC call with the context of Forward.
func ServeJSON(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) error {
	ctx := r.Context()
	control := listener.ConnOf(ctx)
	conn := intakeOf(control.NetConn())
	if conn == nil || conn.limit.Budget == nil {
		next(w, r)
		return nil
	}
	b := conn.limit.Budget
	c := &Call{budget: b, conn: conn, method: methodOf(r.URL.Path), requestID: b.lastRequestID.Add(1)}
	defer c.end()
	err := c.beginJSON(r, control)
	if err != nil {
		return err
	}
	b.requests.Store(c.requestID, c)
	defer b.requests.Delete(c.requestID)
	r = r.WithContext(context.WithValue(ctx, callKey{}, c))
	if r.ContentLength < 0 && !c.method.manyRequests {
		r.Body = &unsizedBody{ReadCloser: r.Body, left: b.WindowBytes() / jsonRequestFactor, await: func() error {
			return c.awaitText(ctx, b.messageBytesMax)
		}}
	}
	next(&jsonWriter{ResponseWriter: w, call: c}, r)
	return nil
}

// unsizedBody is a body without a length. It waits for a turn once it has turned out large.
type unsizedBody struct {
	io.ReadCloser
	left  int64
	await func() error // nil after it was called
	err   error
}

func (b *unsizedBody) Read(p []byte) (int, error) {
	if b.left <= 0 && b.await != nil {
		b.err = b.await()
		b.await = nil
	}
	if b.err != nil {
		_, _ = io.CopyN(io.Discard, b.ReadCloser, DiscardBytesMax) // many clients read a response only after they have sent all
		return 0, b.err
	}
	n, err := b.ReadCloser.Read(p)
	b.left -= int64(n)
	return n, err
}

// beginJSON admits a request. A large one waits for its turn before it takes the memory of its gRPC call.
func (c *Call) beginJSON(r *http.Request, control *listener.Conn) error {
	extra := headerBytes(r.Header)
	text := jsonRequestFactor * max(r.ContentLength, 0)
	large := text > c.budget.WindowBytes()
	if !large || c.method.kind != calls {
		extra += jsonBytes
	}
	err := c.begin(control, extra)
	switch {
	case err != nil || c.method.manyRequests:
		return err
	case large:
		return c.awaitText(r.Context(), r.ContentLength)
	}
	return c.growRequest(text)
}

// awaitText waits until a large JSON request of the given length may arrive, or refuses it. The socket or the window holds
// its first part in the meantime.
func (c *Call) awaitText(ctx context.Context, length int64) error {
	err := c.growRequest(min(length, c.budget.WindowBytes()))
	if err != nil {
		return err
	}
	return c.awaitRequest(ctx, c.budget.turns, jsonBytes+jsonRequestFactor*min(length, 2*c.budget.messageBytesMax)) // a longer text is discarded
}

// jsonWriter reports to a Call what its client has read. grpc-gateway flushes after each message of a stream.
type jsonWriter struct {
	http.ResponseWriter
	call *Call
	sent int64 // messages
}

// Write sends b in pieces, so that a slow client shows progress.
func (w *jsonWriter) Write(b []byte) (written int, err error) {
	w.call.endTurn()
	w.call.owe(true)
	defer w.call.owe(false)
	for piece := range slices.Chunk(b, writeBytesMax) {
		n, err := w.ResponseWriter.Write(piece)
		w.call.drain(n)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// FlushError ends one message of a stream. http.ResponseController calls it.
func (w *jsonWriter) FlushError() error {
	w.sent++
	defer w.call.delivered(w.sent)
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// Unwrap implements the contract of http.ResponseController.
func (w *jsonWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// Forward returns the context for a call of the gateway to itself. The call of a JSON request counts as that request. The
// further calls of a JSON lock do not, because the lock must be able to withdraw when there is no room.
func Forward(ctx context.Context) context.Context {
	md := listener.Forward(ctx)
	md.Delete(requestIDKey)
	c := CallOf(ctx)
	if c != nil && c.requestID != 0 && listener.ConnOf(ctx) != nil {
		md.Set(requestIDKey, strconv.FormatInt(c.requestID, 10))
	}
	return metadata.NewOutgoingContext(ctx, md)
}

// requestOf returns the JSON request for which the gateway has made the call ctx, or nil.
func (b *Budget) requestOf(ctx context.Context) *Call {
	if b == nil || listener.ConnOf(ctx) != nil {
		return nil
	}
	for _, text := range metadata.ValueFromIncomingContext(ctx, requestIDKey) {
		id, _ := strconv.ParseInt(text, 10, 64) // no request has the ID 0
		found, _ := b.requests.Load(id)
		c, _ := found.(*Call)
		return c
	}
	return nil
}
