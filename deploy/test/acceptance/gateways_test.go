package acceptance

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// A client that calls Sync once must learn the gateways that are stopped, also after a restart of the whole cluster.
func TestSyncFindsAStoppedGateway(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{Members: 1, Gateways: 2, GatewayTTL: 3 * time.Second}, func(t *testing.T, tg *target) {
		ctx, must := slowContext(t), newUsers(t, tg).must
		must(nil, tg.Terminate(ctx, "gatewayd-2"))
		others := []string{"gatewayd-1", "stored-1", "consensusd-1"}
		for _, name := range others {
			must(nil, tg.Kill(ctx, name))
		}
		for _, name := range others {
			must(nil, tg.Restart(name))
		}
		found, err := clientv3.NewFromURL(tg.Endpoints()[0])
		must(nil, err)
		defer found.Close()
		err = found.Sync(ctx)
		want := []string{"http://" + tg.Endpoints()[0], "http://" + tg.Endpoints()[1]}
		if err != nil || !slices.Equal(found.Endpoints(), want) {
			t.Fatalf("Sync found %v, %v; want %v", found.Endpoints(), err, want)
		}
		leases, err := found.Leases(ctx)
		if err != nil || len(leases.Leases) != 0 {
			t.Errorf("leases of a cluster without any: %v, %v", leases, err)
		}
	}, harness.Split)
}

// TestLeasesLiveAsClientsRenewThem, and no longer: a client falls silent on its open stream, another
// dies, and the gateway of a third is killed. Each lease ends a TTL after its last renewal.
func TestLeasesLiveAsClientsRenewThem(t *testing.T) {
	t.Parallel() // it mostly waits
	onFresh(t, harness.Options{Members: 1, Gateways: 2}, func(t *testing.T, tg *target) {
		const ttl, lateMax, renewals = 3, 3 * time.Second, 3
		s, must := newScene(t, tg), newUsers(t, tg).must
		type client struct {
			conn            *grpc.ClientConn
			stream          pb.Lease_LeaseKeepAliveClient
			lease           int64
			asked, answered time.Time // its last renewal
		}
		clients := map[string]*client{}
		for name, gateway := range map[string]int{"silent": 0, "dead": 0, "without-gateway": 1} {
			conn, err := dial(tg.Endpoints()[gateway])
			must(nil, err)
			defer conn.Close()
			stream, err := pb.NewLeaseClient(conn).LeaseKeepAlive(s.ctx)
			must(nil, err)
			clients[name] = &client{conn: conn, stream: stream, lease: s.grant(ttl)}
			s.must(&pb.PutRequest{Key: s.k(name), Lease: clients[name].lease})
		}
		w := s.watching(s.allWatched())
		beat := time.NewTicker(300 * time.Millisecond)
		defer beat.Stop()
		for range renewals {
			<-beat.C
			for name, c := range clients {
				c.asked = time.Now()
				must(nil, c.stream.Send(&pb.LeaseKeepAliveRequest{ID: c.lease}))
				if resp, err := c.stream.Recv(); err != nil || resp.TTL != ttl {
					t.Fatalf("%s: keep-alive: %v, %v", name, resp, err)
				}
				c.answered = time.Now()
			}
		}
		must(nil, errors.Join(clients["dead"].conn.Close(), tg.Kill(s.ctx, "gatewayd-2")))
		for ended := 0; ended < len(clients); {
			for _, ev := range w.recv().Events {
				name := s.key(ev.Kv.Key)
				if c := clients[name]; time.Since(c.asked) < ttl*time.Second || time.Since(c.answered) > ttl*time.Second+lateMax {
					t.Errorf("%s: a lease of %d s ended %v after its last renewal", name, ttl, time.Since(c.asked))
				}
				ended++
			}
		}
		// The silent one's stream was open all the while.
		silent := clients["silent"]
		must(nil, silent.stream.Send(&pb.LeaseKeepAliveRequest{ID: silent.lease}))
		if resp, err := silent.stream.Recv(); err != nil || resp.TTL != 0 {
			t.Errorf("keep-alive after the end: %v, %v", resp, err)
		}
	}, harness.Split)
}

// TestGatewayEndsWhenHistoryGoesBack, rather than wait for revisions that are gone, or answer
// from them. A restore with a leap of the revision it outlives, but then not another.
func TestGatewayEndsWhenHistoryGoesBack(t *testing.T) {
	tier.Slow.Require(t)
	t.Parallel()
	requireTargets(t, harness.Compact)
	t.Run("by the first restore", func(t *testing.T) { testGatewayEnds(t, "--bump-revision=0") })
	t.Run("by the second", func(t *testing.T) { testGatewayEnds(t, "--bump-revision=1000", "--bump-revision=2000") })
}

func testGatewayEnds(t *testing.T, restores ...string) {
	onFresh(t, one, func(t *testing.T, tg *target) {
		ctx, file := testContext(t), filepath.Join(t.TempDir(), "db")
		must := newUsers(t, tg).must
		list, err := tg.client.MemberList(ctx)
		must(nil, err)
		port, err := ports.Free(1)
		must(nil, err)
		must(tg.Quartet(ctx, "snapshot", "save", file, "--endpoints", tg.Endpoints()[0]))
		must(nil, tg.Add("apart", "gatewayd", "--consensus="+strings.TrimPrefix(list.Members[0].PeerURLs[0], "http://"), "--client-listen="+ports.Loopback(port)))
		cl, err := tg.Client(ports.Loopback(port))
		must(nil, err)
		defer cl.Close()
		for _, flag := range restores {
			if got, err := cl.Get(ctx, "k"); err != nil || got.Count != 0 {
				t.Fatalf("%v, %v", got, err)
			}
			heard := cl.Watch(ctx, "k")
			must(cl.Put(ctx, "k", "lost"))
			<-heard
			must(nil, errors.Join(tg.Kill(ctx, "m1"), os.RemoveAll(tg.DataDir("m1"))))
			must(tg.Quartet(ctx, "snapshot", "restore", file, "--data-dir", tg.DataDir("m1"), flag))
			must(nil, errors.Join(tg.Restart("m1"), tg.WaitReady(ctx)))
		}
		if waitEnded(t, tg, "apart"); !strings.Contains(tg.Log("apart"), "; restart the ") {
			t.Error(tg.Log("apart"))
		}
	}, harness.Compact)
}
