package cli

import (
	"encoding/pem"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"os"
	"testing"

	"github.com/spf13/pflag"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// A shell passes a pipe for --cacert <(command).
func TestCAsFromAPipeStayTrusted(t *testing.T) {
	check := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	handler := grpc.NewServer()
	grpc_health_v1.RegisterHealthServer(handler, health.NewServer())
	server := httptest.NewUnstartedServer(handler)
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()

	r, w, err := os.Pipe()
	check(err)
	defer r.Close()
	check(pem.Encode(w, &pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	check(w.Close())

	flags := addClientFlags(pflag.NewFlagSet("", pflag.ContinueOnError))
	check(flags.fs.Parse([]string{"--endpoints=" + server.URL, fmt.Sprint("--cacert=/dev/fd/", r.Fd())}))
	config, err := flags.config()
	check(err)
	flags.reloadCAs(&config, slog.New(slog.DiscardHandler))
	client, err := clientv3.New(config)
	check(err)
	defer client.Close()
	_, err = grpc_health_v1.NewHealthClient(client.ActiveConnection()).Check(t.Context(), &grpc_health_v1.HealthCheckRequest{})
	check(err)
}
