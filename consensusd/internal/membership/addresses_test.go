package membership_test

import (
	"log/slog"
	"net"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

func TestRouteReachesSeparateDaemonsAtTheirOwnAddresses(t *testing.T) {
	var addrs []string
	for range 3 {
		lis, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		addrs = append(addrs, lis.Addr().String())
		server, checks := grpc.NewServer(), health.NewServer()
		checks.SetServingStatus(lis.Addr().String(), healthpb.HealthCheckResponse_SERVING)
		healthpb.RegisterHealthServer(server, checks)
		go server.Serve(lis)
		defer server.Stop()
	}
	// The servers have no TLS, so a member with an https URL must be unreachable.
	for scheme, reachable := range map[string]bool{"http://": true, "https://": false} {
		peers := dial.NewPeers(transport.TLSInfo{}, slog.New(slog.DiscardHandler))
		defer peers.Close()
		peers.SetRoute(membership.Route(&consensuspb.Member{
			Id: 2, PeerUrls: []string{scheme + addrs[0]}, ConsensusAddress: addrs[0], StoreAddress: addrs[1], LeaseAddress: addrs[2],
		}, 1))
		for i, addr := range addrs {
			conn, err := peers.Dial(addr, dial.Control)
			if err == nil {
				_, err = healthpb.NewHealthClient(conn).Check(t.Context(), &healthpb.HealthCheckRequest{Service: addr})
			}
			if (err == nil) != reachable {
				t.Errorf("%s, daemon %d: %v", scheme, i, err)
			}
		}
	}
}
