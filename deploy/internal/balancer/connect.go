package balancer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/socket"
)

const (
	// hedgeDelay is how long an attempt at one server runs before the next server is tried as well.
	hedgeDelay = 100 * time.Millisecond
	// dialMax limits the connection to a server, and checkMax its health check.
	dialMax  = 3 * time.Second
	checkMax = time.Second
	// holdMax is how long a client waits for any server to accept. It bridges the restart of the only gateway, after
	// which a refused client would still be backing off.
	holdMax = 5 * time.Second
	// retryPause is the pause between two rounds over all servers.
	retryPause = 100 * time.Millisecond
	// unacknowledgedMax ends a connection whose server has vanished from the network.
	unacknowledgedMax = 20 * time.Second
	// warningInterval is the minimum time between two warnings that no server is available.
	warningInterval = 10 * time.Second
)

var errNotServing = errors.New("the server reports that it is not ready")

// connect returns a connection to a server, or nil if no server accepts one within holdMax.
func (b *Balancer) connect(ctx context.Context, r *route) net.Conn {
	for end, patience := time.Now().Add(holdMax), hedgeDelay; ; patience = resolveMax {
		servers, err := b.resolve(ctx, patience)
		if len(servers) > 0 {
			a := b.race(ctx, r, b.order(r, servers))
			if err = a.err; a.conn != nil {
				b.mu.Lock()
				r.current = a.addr
				b.mu.Unlock()
				return a.conn
			}
		}
		if clock.Sleep(ctx, retryPause) != nil {
			return nil
		}
		if time.Now().After(end) {
			b.warnUnavailable(err)
			return nil
		}
	}
}

func (b *Balancer) warnUnavailable(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Since(b.mu.warned) >= warningInterval {
		b.mu.warned = time.Now()
		b.config.Log.Warn("no server accepts connections; closing the client's connection", "err", err)
	}
}

// attempt is the result of trying one server. A server that fails only its health check has both conn and err.
type attempt struct {
	addr netip.AddrPort
	conn net.Conn
	err  error
}

func (a attempt) close() {
	if a.conn != nil {
		_ = a.conn.Close() // nothing was sent
	}
}

// race tries the servers in order, and returns the first healthy one. It starts the next attempt after a failure, or
// after hedgeDelay. If no server is healthy, race returns one that has accepted the connection: a gateway without a
// quorum still serves the status, the console and serializable reads.
func (b *Balancer) race(ctx context.Context, r *route, servers []server) (best attempt) {
	attempts, decided := make(chan attempt), make(chan struct{})
	defer close(decided)
	for started, ended := 0, 0; ended < len(servers); {
		var hedge <-chan time.Time
		if started < len(servers) {
			addr := servers[started].addr
			started, hedge = started+1, time.After(hedgeDelay)
			b.running.Go(func() { // a late attempt continues, so that its failure is recorded
				a := b.attempt(ctx, r, addr)
				if ctx.Err() == nil {
					b.record(addr, a.err)
				}
				select {
				case attempts <- a:
				case <-decided:
					a.close()
				}
			})
		}
		select {
		case <-hedge:
		case a := <-attempts:
			ended++
			if a.err == nil || best.conn == nil || errors.Is(a.err, errNotServing) && !errors.Is(best.err, errNotServing) {
				best, a = a, best
			}
			a.close()
			if best.err == nil {
				return best
			}
		}
	}
	return best
}

// attempt connects to a server, and checks its health if that is configured. A successful connection alone says
// little, because the kernel also accepts connections for a gateway that is starting or frozen.
func (b *Balancer) attempt(ctx context.Context, r *route, addr netip.AddrPort) attempt {
	a, target := attempt{addr: addr}, addr
	if r.side {
		target = netip.AddrPortFrom(addr.Addr(), r.addr().Port())
	}
	if b.listensOn(target) {
		a.err = fmt.Errorf("%s is the balancer's own address", target)
		return a
	}
	dialing, cancel := context.WithTimeout(ctx, dialMax)
	defer cancel()
	a.conn, a.err = socket.Dial(dialing, target.String(), unacknowledgedMax)
	switch {
	case a.err != nil, !b.config.HealthCheck:
	case b.healthPort != 0:
		a.err = checkReady(ctx, netip.AddrPortFrom(addr.Addr(), b.healthPort))
	default:
		a.err = checkHealth(ctx, addr)
	}
	return a
}

// checkReady asks whether a gateway reaches a quorum. The other checks of /readyz also fail for a fault of one member.
func checkReady(ctx context.Context, addr netip.AddrPort) error {
	ctx, cancel := context.WithTimeout(ctx, checkMax)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr.String()+"/readyz/linearizable_read", nil)
	if err != nil {
		return err
	}
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return errNotServing
	}
	return nil
}

func checkHealth(ctx context.Context, addr netip.AddrPort) error {
	ctx, cancel := context.WithTimeout(ctx, checkMax)
	defer cancel()
	conn, err := grpc.NewClient("passthrough:///"+addr.String(), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	if err != nil {
		return err
	}
	defer conn.Close()
	resp, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
	if err == nil && resp.Status != healthpb.HealthCheckResponse_SERVING {
		return errNotServing
	}
	return err
}
