package balancer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"
)

// resolveMax limits the lookup of the endpoints.
const resolveMax = 2 * time.Second

// server is one address of an endpoint.
type server struct {
	addr     netip.AddrPort
	priority uint16
}

func unmap(a netip.AddrPort) netip.AddrPort { return netip.AddrPortFrom(a.Addr().Unmap(), a.Port()) }

// resolve returns the servers of all endpoints, and the errors of the lookups. Once one name has an address, the
// others get only the time of patience, because the lookup of a stopped container can take seconds.
func (b *Balancer) resolve(ctx context.Context, patience time.Duration) ([]server, error) {
	ctx, cancel := context.WithTimeout(ctx, resolveMax)
	defer cancel()
	type result struct {
		Endpoint
		ips []netip.Addr
		err error
	}
	results := make(chan result, len(b.config.Endpoints))
	for _, e := range b.config.Endpoints {
		b.running.Go(func() {
			ips, err := b.lookup(ctx, "ip", e.Host)
			results <- result{e, ips, err}
		})
	}
	var servers []server
	var failures error
	var enough <-chan time.Time
	for range b.config.Endpoints {
		select {
		case r := <-results:
			failures = errors.Join(failures, r.err)
			for _, ip := range r.ips {
				servers = append(servers, server{unmap(netip.AddrPortFrom(ip, r.Port)), r.Priority})
			}
			if enough == nil && len(servers) > 0 {
				enough = time.After(patience)
			}
		case <-enough:
			return servers, failures
		}
	}
	return servers, failures
}

// rejectLoop fails if an endpoint resolves to a listener. A name without an address is no error, because its
// servers may start later.
func (b *Balancer) rejectLoop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, hedgeDelay) // Balancer.attempt checks the names that take longer
	defer cancel()
	servers, _ := b.resolve(ctx, hedgeDelay)
	for _, s := range servers {
		if b.listensOn(s.addr) {
			return fmt.Errorf("the endpoint %s is the balancer's own address", s.addr)
		}
	}
	return nil
}

// listensOn reports whether a connection to addr would arrive at the balancer.
func (b *Balancer) listensOn(addr netip.AddrPort) bool {
	return slices.ContainsFunc(b.routes, func(r *route) bool {
		own, ip := r.addr(), addr.Addr()
		return own.Port() == addr.Port() &&
			(own.Addr() == ip || own.Addr().IsUnspecified() && isLocal(ip) || own.Addr().IsLoopback() && ip.IsUnspecified())
	})
}

func isLocal(ip netip.Addr) bool {
	addrs, _ := net.InterfaceAddrs() // without the list, only loopback addresses are recognized
	return ip.IsLoopback() || ip.IsUnspecified() || slices.ContainsFunc(addrs, func(a net.Addr) bool {
		network, ok := a.(*net.IPNet)
		return ok && network.IP.Equal(ip.AsSlice())
	})
}

// order sorts the servers into the order in which a new connection tries them. Servers that have failed within
// RetryDelay come last, and the priority decides next. The best servers take turns.
func (b *Balancer) order(r *route, servers []server) []server {
	b.mu.Lock()
	defer b.mu.Unlock()
	expired := func(_ netip.AddrPort, at time.Time) bool { return time.Since(at) >= b.config.RetryDelay }
	maps.DeleteFunc(b.mu.failed, expired)
	maps.DeleteFunc(b.mu.logged, expired)
	rank := func(s server) int {
		if _, failed := b.mu.failed[s.addr]; failed {
			return 1<<16 + int(s.priority)
		}
		return int(s.priority)
	}
	slices.SortFunc(servers, func(x, y server) int { return cmp.Or(cmp.Compare(rank(x), rank(y)), x.addr.Compare(y.addr)) })
	servers = slices.Compact(servers)
	best := 1
	for best < len(servers) && rank(servers[best]) == rank(servers[0]) {
		best++
	}
	first := r.turn % best
	r.turn++
	if r.side {
		first = max(0, slices.IndexFunc(servers[:best], func(s server) bool { return s.addr == r.current }))
	}
	return slices.Concat(servers[first:best], servers[:first], servers[best:])
}

// record notes the result of an attempt at a server. It logs at most one failure of each server per RetryDelay.
func (b *Balancer) record(addr netip.AddrPort, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err == nil {
		delete(b.mu.failed, addr)
		return
	}
	if _, known := b.mu.failed[addr]; !known {
		b.mu.failed[addr] = time.Now()
	}
	if _, known := b.mu.logged[addr]; !known {
		b.mu.logged[addr] = time.Now()
		b.config.Log.Warn("a server is unavailable; new connections prefer the others", "addr", addr.String(), "err", err)
	}
}
