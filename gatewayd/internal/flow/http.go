package flow

import (
	"context"
	"net/http"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

const (
	// jsonFactor is the memory of a decoded message and its JSON text, relative to the message's encoded size.
	jsonFactor = 3
	// writeBytesMax is the size of the pieces in which a response is written, so that a slow client shows progress.
	writeBytesMax = 64 << 10
)

// Handler counts the calls that next makes for an HTTP request against the request's connection. A JSON response leaves
// gRPC before its client reads it, so next must also pass each message to HoldJSON.
func (u *Unsent) Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if listener.ConnOf(r.Context()) == nil {
			next.ServeHTTP(w, r)
			return
		}
		a := u.beginRequest(r.Context())
		defer u.endRequest(a)
		counted := &countedWriter{ResponseWriter: w, claim: Claim{unsent: u, account: a, pool: &a.small}}
		defer counted.release()
		next.ServeHTTP(counted, r)
	})
}

func (u *Unsent) beginRequest(ctx context.Context) *account {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.httpAccounts == nil {
		u.httpAccounts = map[string]*account{}
	}
	address := listener.ClientAddress(ctx)
	a := u.httpAccounts[address]
	if a == nil {
		a = newAccount(ctx, jsonFactor)
		u.httpAccounts[address] = a
	}
	a.requests++
	return a
}

func (u *Unsent) endRequest(a *account) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if a.requests--; a.requests == 0 {
		delete(u.httpAccounts, a.conn.Address())
		u.closeLocked(a)
	}
}

// HoldJSON counts m until it has been written to w, if w comes from Handler. It is a forward-response option of
// grpc-gateway, and never fails.
func HoldJSON(_ context.Context, w http.ResponseWriter, m proto.Message) error {
	counted, ok := w.(*countedWriter)
	if !ok {
		return nil
	}
	if bytes := int64(proto.Size(m)); bytes >= unsentBytesMin {
		c := &counted.claim
		c.lock()
		defer c.unsent.mu.Unlock()
		counted.holding = true
		c.unsent.setLocked(c, c.poolFor(bytes), bytes)
		c.unsent.settleLocked()
	}
	return nil
}

// countedWriter reports the progress of a JSON response.
type countedWriter struct {
	http.ResponseWriter
	claim   Claim
	holding bool // claim is not empty
}

func (w *countedWriter) Write(b []byte) (written int, err error) {
	c := &w.claim
	if w.holding && !c.sending {
		c.lock()
		c.sending = true
		c.account.sending++
		c.unsent.mu.Unlock()
	}
	for piece := range slices.Chunk(b, writeBytesMax) {
		n, err := w.ResponseWriter.Write(piece)
		c.account.conn.Written.Add(int64(n))
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}

// FlushError ends one message of a stream. http.ResponseController calls it.
func (w *countedWriter) FlushError() error {
	defer w.release()
	return http.NewResponseController(w.ResponseWriter).Flush()
}

func (w *countedWriter) release() {
	if w.holding {
		w.holding = false
		w.claim.release()
	}
}
