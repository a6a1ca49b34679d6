package main

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
)

// balancer forwards each new TCP connection to the next of its endpoints that accepts it, as a Kubernetes Service does.
type balancer struct {
	listener  net.Listener
	endpoints atomic.Pointer[[]string]

	mu   sync.Mutex
	sent map[string]int64 // bytes to clients, by endpoint
}

// startBalancer returns a balancer that runs until ctx ends.
func startBalancer(ctx context.Context, fronts []front) (*balancer, error) {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = listener.Close() })
	b := &balancer{listener: listener, sent: make(map[string]int64)}
	b.use(fronts)
	go func() {
		for turn := 0; ; turn++ {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go b.forward(ctx, client, turn)
		}
	}()
	return b, nil
}

// use sets the targets of new connections. Existing connections stay.
func (b *balancer) use(fronts []front) {
	var endpoints []string
	for _, f := range fronts {
		endpoints = append(endpoints, f.endpoint)
	}
	b.endpoints.Store(&endpoints)
}

func (b *balancer) forward(ctx context.Context, client net.Conn, turn int) {
	defer client.Close()
	endpoints := *b.endpoints.Load()
	for i := range endpoints {
		endpoint := endpoints[(turn+i)%len(endpoints)]
		if server, err := new(net.Dialer).DialContext(ctx, "tcp", endpoint); err == nil {
			go func() {
				_, _ = io.Copy(server, client) // either side notices the closed connection
				_ = server.Close()
			}()
			_, _ = io.Copy(io.MultiWriter(client, sentCounter{b, endpoint}), server)
			return
		}
	}
}

// takeLargestShare returns the busiest endpoint's percentage of the bytes to clients since the previous call.
func (b *balancer) takeLargestShare() float64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	var largest, total int64
	for _, bytes := range b.sent {
		largest, total = max(largest, bytes), total+bytes
	}
	clear(b.sent)
	return 100 * float64(largest) / float64(total)
}

type sentCounter struct {
	*balancer
	endpoint string
}

func (c sentCounter) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sent[c.endpoint] += int64(len(p))
	return len(p), nil
}
