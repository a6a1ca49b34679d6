package listener

import (
	"context"
	"crypto/tls"
	"sync"
	"time"

	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

// TLS checks a client's certificate once, but a connection can last for months. A port therefore withdraws the connections
// whose certificate it would no longer accept. The client may have a newer certificate, so a gRPC connection gets a GOAWAY,
// and its unary calls in flight can finish.

const (
	// reviewEvery is the longest time between two reviews of the connections.
	reviewEvery = time.Second
	// withdrawnLinger is how long a withdrawn gRPC connection stays open.
	withdrawnLinger = 10 * time.Second
	// expiryNotice is how long before the expiry of its certificate a gRPC client is asked to reconnect.
	expiryNotice = 10 * time.Second
)

// certified is a connection with a verified client certificate.
type certified struct {
	state tls.ConnectionState
	// linger is the time from the withdrawal to the end of the connection.
	linger    time.Duration
	withdrawn context.Context
	withdraw  context.CancelFunc
}

// register has the certified connections of a port.
type register struct {
	mu          sync.Mutex
	conns       map[*accepted]struct{}
	acceptance  *trust.Acceptance
	nextExpiry  time.Time // no connection expires earlier; zero if none is known
	withdrawals uint64
}

// Withdrawn returns a context that is canceled when the port no longer accepts the client certificate of the gRPC call ctx.
func Withdrawn(ctx context.Context) context.Context {
	c := infoOf(ctx).client
	if c != nil && c.certified != nil {
		return c.certified.withdrawn
	}
	return context.Background()
}

// ReviewCertificates withdraws the connections whose certificate is no longer accepted, and returns the number of all
// withdrawals so far. It does not look at the connections unless a file has changed or a certificate has expired.
func (p *Port) ReviewCertificates() uint64 {
	r := &p.register
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.conns) > 0 {
		p.reviewLocked()
	}
	return r.withdrawals
}

func (p *Port) reviewPeriodically(ctx context.Context) {
	for clock.Sleep(ctx, reviewEvery) == nil {
		p.ReviewCertificates()
	}
}

// enroll registers a connection if it has a verified client certificate. The files may have changed since its handshake.
func (p *Port) enroll(a *accepted, state tls.ConnectionState, line *Line) {
	if p.config.Acceptance == nil || len(state.VerifiedChains) == 0 {
		return
	}
	c := &certified{state: state}
	c.withdrawn, c.withdraw = context.WithCancel(context.Background())
	if line == p.GRPC {
		c.linger = withdrawnLinger
	}
	r := &p.register
	r.mu.Lock()
	defer r.mu.Unlock()
	p.reviewLocked()
	a.certified = c
	r.conns[a] = struct{}{}
	p.examineLocked(a)
}

func (r *register) remove(a *accepted) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.conns, a)
}

func (p *Port) reviewLocked() {
	r := &p.register
	acceptance := p.config.Acceptance(r.acceptance)
	if acceptance == r.acceptance && (r.nextExpiry.IsZero() || !time.Now().After(r.nextExpiry)) {
		return
	}
	r.acceptance = acceptance
	r.nextExpiry = time.Time{}
	for a := range r.conns {
		p.examineLocked(a)
	}
}

// examineLocked withdraws one connection, or notes its expiry.
func (p *Port) examineLocked(a *accepted) {
	r := &p.register
	c := a.certified
	until := r.acceptance.Until(c.state)
	if !time.Now().After(until) {
		if r.nextExpiry.IsZero() || until.Before(r.nextExpiry) {
			r.nextExpiry = until
		}
		return
	}
	delete(r.conns, a)
	r.withdrawals++
	c.withdraw()
	if p.mayLog() {
		leaf := c.state.PeerCertificates[0]
		p.config.Log.Warn("closing a client's connection, because its certificate was revoked, has expired or has a CA that was removed",
			"peer", a.RemoteAddr().String(), "subject", leaf.Subject.String(), "serial", leaf.SerialNumber.Text(16))
	}
	if c.linger == 0 {
		_ = a.Conn.Close() // the server notices that, and closes the other layers
		return
	}
	time.AfterFunc(c.linger, func() { _ = a.Conn.Close() })
}

// followCertificate asks the client of a new gRPC connection to reconnect when its certificate is withdrawn, and shortly
// before it expires.
func (c *client) followCertificate() {
	a, ok := Find[*accepted](c.Conn)
	if !ok || a.certified == nil {
		return
	}
	c.certified = a.certified
	context.AfterFunc(c.certified.withdrawn, func() { c.sendAway(0) })
	if left := time.Until(trust.ExpiryOf(c.certified.state.VerifiedChains[0])) - expiryNotice; left > 0 {
		c.retireAfter(left)
	}
}
