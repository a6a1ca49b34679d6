package nats_test

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	natsgo "github.com/nats-io/nats.go"

	"github.com/quartet-kv/quartet/services/bus/bustest"
)

const waitMax = time.Minute

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for began := time.Now(); !holds(); time.Sleep(time.Millisecond) {
		if time.Since(began) > waitMax {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

func startServer(t *testing.T, o *server.Options) *server.Server {
	t.Helper()
	o.Host, o.Port = "127.0.0.1", server.RANDOM_PORT
	o.NoSigs, o.NoLog = true, true
	s, err := server.NewServer(o)
	if err != nil {
		t.Fatal(err)
	}
	go s.Start()
	t.Cleanup(s.Shutdown)
	if !s.ReadyForConnections(waitMax) {
		t.Fatal("the NATS server is not ready")
	}
	return s
}

func TestBatchesArriveAfterOneOfThreeServersHasDied(t *testing.T) {
	for _, victim := range []string{"publisher", "subscriber"} {
		t.Run("the server of the "+victim, func(t *testing.T) {
			var servers []*server.Server
			var routes []*url.URL
			var urls []string
			for range 3 {
				// The servers do not advertise each other, so the clients depend on their lists.
				cluster := server.ClusterOpts{Name: "test", Host: "127.0.0.1", Port: server.RANDOM_PORT, NoAdvertise: true}
				s := startServer(t, &server.Options{Cluster: cluster, Routes: slices.Clone(routes)})
				servers = append(servers, s)
				routes = append(routes, &url.URL{Scheme: "nats", Host: s.ClusterAddr().String()})
				urls = append(urls, s.ClientURL())
			}
			first := connect(t, urls...)
			var doomed *server.Server
			eventually(t, "a server has the first client", func() bool {
				i := slices.IndexFunc(servers, func(s *server.Server) bool { return s.NumClients() > 0 })
				doomed = servers[max(i, 0)]
				return i >= 0
			})
			publisher, subscriber := first, connect(t, urls...)
			if victim == "subscriber" {
				publisher, subscriber = subscriber, publisher
			}
			ctx, cancel := context.WithTimeout(t.Context(), waitMax)
			defer cancel()
			sub, err := subscriber.Subscribe(ctx)
			if err != nil {
				t.Fatal(err)
			}
			publishUntilHeard(ctx, t, publisher, sub, 1)
			doomed.Shutdown()
			publishUntilHeard(ctx, t, publisher, sub, 3)
		})
	}
}

func TestDeniedPublicationIsAnError(t *testing.T) {
	denied := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{">"}}}
	s := startServer(t, &server.Options{Users: []*server.User{{Username: "user", Password: "password", Permissions: denied}}})
	b := connect(t, "nats://user:password@"+s.Addr().String())
	eventually(t, "a publication fails", func() bool {
		return errors.Is(b.Publish(t.Context(), bustest.Batch(1)), natsgo.ErrPermissionViolation)
	})
}
