package dial_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/services/lib/dial"
)

func TestPeersUsePlaintextOnlyForAnHTTPURL(t *testing.T) {
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	healthpb.RegisterHealthServer(server, health.NewServer())
	go server.Serve(lis)
	defer server.Stop()
	addr := lis.Addr().String()
	peers := dial.NewPeers(transport.TLSInfo{}, slog.New(slog.DiscardHandler))
	defer peers.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	call := func(options ...grpc.CallOption) error {
		conn, err := peers.Dial(addr, dial.Control)
		if err == nil {
			_, err = healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{}, options...)
		}
		return err
	}

	if err := call(); status.Code(err) != codes.Unavailable {
		t.Errorf("without a route: %v", err)
	}
	peers.SetRoute(dial.Route{Member: 1, Addresses: []string{addr}, URLs: []string{"https://" + addr}})
	if err := call(); status.Code(err) != codes.Unavailable {
		t.Errorf("with an https URL: %v", err)
	}
	peers.SetRoute(dial.Route{Member: 1, Addresses: []string{addr}, URLs: []string{"http://" + addr}})
	if err := call(grpc.WaitForReady(true)); err != nil {
		t.Errorf("with an http URL: %v", err)
	}
}

func TestHandshakeWarningsSkipProbesAndRepeats(t *testing.T) {
	var out bytes.Buffer
	var warnings dial.HandshakeWarnings
	for _, err := range []error{io.EOF, errors.New("first"), errors.New("second")} {
		warnings.Log(slog.New(slog.NewTextHandler(&out, nil)), "failed", "peer", err)
	}
	if text := out.String(); strings.Count(text, "\n") != 1 || !strings.Contains(text, "err=first") {
		t.Errorf("logged:\n%s", text)
	}
}
