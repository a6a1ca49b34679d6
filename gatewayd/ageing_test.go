package gatewayd_test

import (
	"io"
	"net"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/gatewayd"
)

// balancer gives each TCP connection to the next of its gateways, as a Service of Kubernetes would.
type balancer struct {
	net.Listener
	mu struct {
		sync.Mutex
		addrs []string
		turn  int
	}
}

func newBalancer(t *testing.T) *balancer {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	b := &balancer{Listener: l}
	var relays sync.WaitGroup
	relay := func(to, from net.Conn) {
		_, _ = io.Copy(to, from) // until either side ends
		to.Close()
	}
	relays.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil { // closed
				return
			}
			server, err := net.Dial("tcp", b.next())
			if err != nil {
				client.Close()
				continue
			}
			relays.Go(func() { relay(server, client) })
			relays.Go(func() { relay(client, server) })
		}
	})
	t.Cleanup(func() { l.Close(); relays.Wait() })
	return b
}

func (b *balancer) add(g *gateway) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.addrs = append(b.mu.addrs, g.Addrs()...)
}

func (b *balancer) next() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.turn++
	return b.mu.addrs[b.mu.turn%len(b.mu.addrs)]
}

// TestClientsSpreadOverANewGateway: half of the clients that know one address come to a
// gateway that is added behind it. No write fails meanwhile, and a watch misses none.
func TestClientsSpreadOverANewGateway(t *testing.T) {
	w, b, ctx := newWorld(t, 2), newBalancer(t), soon(t)
	add := func(member string) { // by which headers tell the gateway
		b.add(w.gateway(t, func(c *gatewayd.Config) { c.Name, c.Member, c.ConnectionAgeMax = member, member, 300*time.Millisecond }))
	}
	add("m1")
	clients := make([]*clientv3.Client, 8)
	for i := range clients {
		c, err := clientv3.NewFromURL(b.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		clients[i] = c
	}
	events := clients[0].Watch(ctx, "k")
	atSecond := func() (n int) {
		for _, c := range clients {
			put, err := c.Put(ctx, "k", "")
			if err != nil {
				t.Fatalf("before the clients had spread: %v", err)
			}
			if got := <-events; len(got.Events) != 1 || got.Events[0].Kv.ModRevision != put.Header.Revision {
				t.Fatalf("before the clients had spread, a watcher got %+v for revision %d", got, put.Header.Revision)
			}
			if put.Header.MemberId == 2 {
				n++
			}
		}
		return n
	}
	moved := atSecond() // all are connected
	add("m2")
	for moved != len(clients)/2 {
		moved = atSecond()
	}
}
