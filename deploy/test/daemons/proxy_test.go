package daemons

import (
	"context"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/test/bufconn"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/storepb"
)

// proxiedClient returns a client that reaches a gateway through Go's reverse proxy.
// The test fails if the proxy must replace its connection, because a put can fail at that moment.
func (f *fleet) proxiedClient(g *gateway) *clientv3.Client {
	var h2c http.Protocols
	h2c.SetUnencryptedHTTP2(true)
	var dials atomic.Int64
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "gateway"})
	proxy.Transport = &http.Transport{Protocols: &h2c, DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
		n := dials.Add(1)
		if n == 2 {
			f.t.Error("the proxy was asked to reconnect")
		}
		return g.dial(ctx, addr)
	}}
	l := bufconn.Listen(1 << 16)
	server := &http.Server{Protocols: &h2c, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.RemoteAddr = "127.0.0.1:1" // for X-Forwarded-For, because a connection in memory has no IP address
		proxy.ServeHTTP(w, r)
	})}
	go server.Serve(l)
	f.t.Cleanup(func() { server.Close() })
	client := f.connect(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }, "")
	must(client.Put(f.ctx, "first", ""))
	return client
}

func TestClientv3BehindAProxySurvives(t *testing.T) {
	const outage = 5 * time.Second // simulated, and below the request timeout
	for name, disturb := range map[string]func(*testing.T, *gateway){
		"the age limit": func(*testing.T, *gateway) { time.Sleep(2 * connectionAge) },
		"an outage": func(t *testing.T, g *gateway) {
			g.cutOff(t)
			time.Sleep(2 * outage)
			time.AfterFunc(outage, g.calls.unblock)
		},
		"the loss of all lessors": func(_ *testing.T, g *gateway) {
			g.calls.block("Lessor/", errBlocked)
			time.AfterFunc(outage, g.calls.unblock)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, 1, func(t *testing.T, f *fleet) {
				g := f.add()
				client := f.proxiedClient(g)
				f.watch(client, "watched")
				lease, err := client.Grant(f.ctx, 3600)
				check(t, err)
				held, err := client.Grant(f.ctx, 30)
				check(t, err)
				renewals, err := client.KeepAlive(f.ctx, held.ID)
				check(t, err)
				<-renewals
				disturb(t, g)
				ctx := within(t, 4*outage)
				var calls sync.WaitGroup
				for name, call := range map[string]func() error{
					"get":   func() error { return errorOf(client.Get(ctx, "k")) },
					"put":   func() error { return errorOf(client.Put(ctx, "k", "v")) },
					"renew": func() error { return errorOf(client.KeepAliveOnce(ctx, lease.ID)) },
				} {
					calls.Go(func() {
						err := call()
						if err != nil {
							t.Errorf("%s: %v", name, err)
						}
					})
				}
				calls.Wait()
				f.checkDelivery()
				time.Sleep(time.Duration(held.TTL) * time.Second)
				check(t, errorOf(f.admin.Revoke(f.ctx, held.ID))) // the lease has not expired
			})
		})
	}
}

func TestWatchBehindAProxyWaitsForTheChangeFeed(t *testing.T) {
	inFleet(t, 1, func(t *testing.T, f *fleet) {
		f.calls.block(storepb.Store_Follow_FullMethodName, errBlocked)
		g := f.startGateway(t, func(c *gatewayd.Config) { c.Name = "late" })
		client := f.proxiedClient(g)
		time.AfterFunc(10*time.Second, f.calls.unblock)
		created := <-client.Watch(within(t, time.Minute), "k", clientv3.WithCreatedNotify())
		if !created.Created {
			t.Errorf("the watcher was not created: %v", created.Err())
		}
	})
}
