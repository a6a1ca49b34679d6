package flow

import (
	"container/list"
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/services/errs"
)

// Claim is the room for one response in an Unsent. It belongs to one goroutine, which must end it with Attach.
type Claim struct {
	unsent *Unsent
	call   context.Context
	write  bool
	stream bool // the claim is for a RangeStream, and has a fixed size

	// The mutex of unsent guards the remaining fields.
	account *account // nil until the claim is first counted
	pool    *pool
	bytes   int64
	refused int64 // the size that Grow has refused
	granted bool  // the claim may grow to any size within its pool
	sending bool
	place   *list.Element // in pool.waiting
	ready   chan struct{} // closed when a waiting claim is granted
}

// Claim returns an empty Claim for a response to the call ctx.
func (u *Unsent) Claim(ctx context.Context) *Claim { return &Claim{unsent: u, call: ctx} }

// ClaimWrite returns a Claim for the response to a write that returns values. That response cannot be refused once the
// write is applied, so the Claim takes the size of the connection's recent responses in advance. If ok is false, the
// caller must call Wait before it proposes the write.
func (u *Unsent) ClaimWrite(ctx context.Context) (c *Claim, ok bool) {
	c = &Claim{unsent: u, call: ctx, write: true}
	c.lock()
	defer u.mu.Unlock()
	if ok = u.admitLocked(c); ok {
		u.setLocked(c, c.pool, c.expectedLocked())
	}
	return c, ok
}

// ClaimStream returns a Claim for the bytes that a store sends ahead of a RangeStream's client. If ok is false, the caller
// must call Wait before it starts the scan. Without a Budget, a stream never waits.
func (u *Unsent) ClaimStream(ctx context.Context, bytes int64) (c *Claim, ok bool) {
	c = &Claim{unsent: u, call: ctx, stream: true}
	return c, u.Budget == nil || c.Grow(bytes)
}

// lock locks the Unsent, and finds the account of c.
func (c *Claim) lock() {
	c.unsent.mu.Lock()
	if c.account == nil {
		c.account = c.unsent.accountLocked(c.call)
		c.pool = &c.account.small
	}
}

// poolFor returns the pool for a response of the given size.
func (c *Claim) poolFor(bytes int64) *pool {
	if c.write || bytes <= smallBytesMax {
		return &c.account.small
	}
	return &c.account.large
}

// expectedLocked estimates the size of a response that is not built yet.
func (c *Claim) expectedLocked() int64 {
	switch a := c.account; {
	case c.write && a.small.bytes == 0 && c.unsent.Budget == nil: // only a Budget needs to pace lone writes
		return unsentBytesMin
	case c.write:
		return a.answerBytes
	case c.pool == &a.large && !c.stream: // an abandoned scan has shown only a part of its size
		return max(c.refused, c.unsent.BytesMax/4)
	}
	return c.refused
}

// Grow extends c to the bytes of a read's response that are built so far. If the connection has no room, Grow empties
// c and returns false. The caller must then drop the response, call Wait and read again.
func (c *Claim) Grow(bytes int64) bool {
	if bytes < unsentBytesMin {
		return true
	}
	u := c.unsent
	c.lock()
	defer u.mu.Unlock()
	if bytes <= c.bytes {
		return true
	}
	defer u.settleLocked()
	p := c.poolFor(bytes)
	c.granted = c.granted && p == c.pool
	u.setLocked(c, p, 0)
	if !c.granted && !u.admitLocked(c) {
		c.refused = bytes
		return false
	}
	u.setLocked(c, p, bytes)
	return true
}

// Wait waits until the connection has room for c, or until ctx ends. held is the memory of the call's request.
// Beyond Unsent.WaitingBytesMax, Wait returns errs.ErrTooManyRequests if the client has stopped reading. It also does so for
// a call in the reserve of the Budget, which a long wait would take from small requests.
func (c *Claim) Wait(ctx context.Context, held int64) error {
	u := c.unsent
	if u.Budget.inReserve(ctx) {
		return errs.ErrTooManyRequests
	}
	c.lock()
	defer u.mu.Unlock()
	a := c.account
	var check <-chan time.Time
	if a.waitingBytes >= u.WaitingBytesMax {
		if a.refusing {
			return errs.ErrTooManyRequests
		}
		check = time.Tick(stallTicks * tickInterval)
	}
	a.waitingBytes += callBytes + held
	defer func() { a.waitingBytes -= callBytes + held }()
	u.enqueueLocked(c)
	u.settleLocked()
	for c.place != nil {
		sent, delivered, waited := a.sent, a.conn.Delivered(), a.waitsForClient()
		u.mu.Unlock()
		select {
		case <-c.ready:
		case <-ctx.Done():
		case <-check:
		}
		u.mu.Lock()
		switch {
		case c.place == nil:
		case ctx.Err() != nil:
			u.dequeueLocked(c)
			return ctx.Err()
		case waited && a.waitsForClient() && a.sent == sent && a.conn.Delivered()-delivered < progressBytesMin:
			u.dequeueLocked(c)
			a.refusing = true
			return errs.ErrTooManyRequests
		}
	}
	return nil
}

// Attach counts r in place of c, with or without room, until r is sent or dropped or the connection is closed.
// The caller must pass r to gRPC, once. If r is nil, Attach only releases c.
func (c *Claim) Attach(r *codec.Response) {
	bytes := r.Len()
	if c.account == nil && bytes < unsentBytesMin {
		return
	}
	u := c.unsent
	c.lock()
	defer u.mu.Unlock()
	if a := c.account; c.write && r != nil {
		a.answerBytes = max(bytes, a.answerBytes-a.answerBytes/8, unsentBytesMin)
	}
	if bytes < unsentBytesMin {
		c.releaseLocked()
		return
	}
	sendUncompressed(c.call)
	c.sendLocked(r, c.poolFor(bytes))
}

// AttachChunk counts a message of a stream like Attach. Flow control paces a stream, so its messages do not wait
// for room, and they leave the connection's allowance to other calls.
func (u *Unsent) AttachChunk(ctx context.Context, r *codec.Response) {
	sendUncompressed(ctx)
	if r.Len() >= unsentBytesMin {
		c := u.Claim(ctx)
		c.lock()
		defer u.mu.Unlock()
		c.sendLocked(r, &c.account.large)
	}
}

func (c *Claim) sendLocked(r *codec.Response, p *pool) {
	r.Receipt = &receipt{claim: c}
	c.sending = true
	c.account.sending++
	c.unsent.setLocked(c, p, r.Len())
	c.unsent.settleLocked()
}

// release empties c. It is idempotent.
func (c *Claim) release() {
	c.lock()
	defer c.unsent.mu.Unlock()
	c.releaseLocked()
}

func (c *Claim) releaseLocked() {
	u := c.unsent
	if c.sending {
		c.sending = false
		c.account.sending--
		c.account.sent++
		c.account.refusing = false
	}
	// A JSON response is still in memory when gRPC has sent it, so its overdraft ends with the connection's requests.
	if u.overdraft == c && c.account.requests == 0 {
		u.overdraft = nil
	}
	u.setLocked(c, c.pool, 0)
	u.settleLocked()
}

// receipt wraps the last buffer of a counted response, and releases the response's bytes when gRPC is done with
// that buffer.
type receipt struct {
	mem.Buffer
	claim *Claim

	extraRefs atomic.Int32
	freed     atomic.Bool // at least once
}

// Wrap implements codec.Receipt.
func (r *receipt) Wrap(last mem.Buffer) mem.Buffer {
	r.Buffer = last
	return r
}

// Ref implements mem.Buffer.
func (r *receipt) Ref() {
	r.extraRefs.Add(1)
	r.Buffer.Ref()
}

// Free implements mem.Buffer.
func (r *receipt) Free() {
	// If a call is canceled while gRPC queues its response, gRPC may drop the response and keep a reference. The
	// first Free comes after queuing and before a call ends normally, so a context error then means cancellation.
	canceled := !r.freed.Swap(true) && r.claim.call.Err() != nil
	r.Buffer.Free()
	refs := r.extraRefs.Add(-1)
	if refs < 0 || canceled {
		r.claim.release()
	}
}

// sendUncompressed turns off the compression of a call's responses. gRPC frees a response when it has queued a compressed
// copy, and does not report when that copy is sent.
func sendUncompressed(ctx context.Context) {
	_ = grpc.SetSendCompressor(ctx, encoding.Identity) // it fails after a stream's first message
}
