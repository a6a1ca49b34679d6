package daemon_test

import (
	"context"
	"log/slog"
	"path/filepath"
	"slices"
	"testing"

	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

type cutOff struct{ silent }

func (cutOff) Unreachable() diagnosis.List { return diagnosis.List{{Detail: "a"}, {Detail: "ä"}} }

func TestHealthPassesAndNamesUnreachableAddresses(t *testing.T) {
	addr, dialer := "unix:"+filepath.Join(t.TempDir(), "s"), dial.NewGRPC()
	defer dialer.Close()
	ctx, stop := context.WithCancel(t.Context())
	served := make(chan error, 1)
	go func() {
		defer stop()
		served <- daemon.Serve(ctx, daemon.Front{Addr: addr}, slog.New(slog.DiscardHandler), cutOff{})
	}()
	conn, err := dialer.Dial(addr, dial.Control)
	if err != nil {
		t.Fatal(err)
	}
	var trailer metadata.MD
	resp, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{}, grpc.WaitForReady(true), grpc.Trailer(&trailer))
	stop()
	if resp.GetStatus() != healthpb.HealthCheckResponse_SERVING || !slices.Equal(trailer.Get(daemon.UnreachableTrailer), []string{"a", "ä"}) {
		t.Errorf("got %v, %v with the trailer %v", resp, err, trailer)
	}
	if err := <-served; err != nil {
		t.Error(err)
	}
}
