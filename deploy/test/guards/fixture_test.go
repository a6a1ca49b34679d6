package guards

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/deploy/internal/allinone"
	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/services/lib/certs"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

const (
	// waitMax limits every wait. Only a failing test reaches it.
	waitMax = time.Minute

	serverTLS = "--cert-file=$certs/server.crt --key-file=$certs/server.key --listen-client-urls=https://$client "
	mutualTLS = serverTLS + "--trusted-ca-file=$certs/ca.crt "
)

// TestMain sets gRPC's logger before any test uses gRPC. A daemon's command would otherwise set it while a client dials.
func TestMain(m *testing.M) {
	daemon.SetDefaultLog(slog.New(slog.NewTextHandler(os.Stderr, nil)))
	m.Run()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), waitMax)
	t.Cleanup(cancel)
	return ctx
}

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(waitMax); !holds(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// run runs a daemon until the test ends.
func run(t *testing.T, serve func(context.Context) error) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		err := serve(ctx)
		if ctx.Err() == nil {
			t.Errorf("a daemon failed: %v", err)
		}
	})
	t.Cleanup(running.Wait)
	t.Cleanup(cancel)
}

// read returns the content of a file, or "" if there is none.
func read(path string) string {
	content, _ := os.ReadFile(path)
	return string(content)
}

// newCertificates returns a directory with the files that the tests' flags name.
func newCertificates(t *testing.T) string {
	dir := t.TempDir()
	for _, r := range []certs.Request{
		{File: "server", Hosts: []string{"127.0.0.1"}},
		{File: "alice", CommonName: "alice", Hosts: []string{"alice.example"}},
		{File: "bob", CommonName: "bob", Hosts: []string{"bob.example"}},
		{File: "unusual", CommonName: "Zoë\n"},
		{File: "nameless", Hosts: []string{"app.example"}},
		{File: "foreign/eve", CommonName: "eve"},
	} {
		ca, err := certs.Open(filepath.Join(dir, filepath.Dir(r.File)))
		check(t, err)
		r.File = filepath.Base(r.File)
		cert, err := ca.Issue(r)
		check(t, err)
		if r.File == "bob" {
			check(t, ca.Revoke(dir+"/bob.crl", cert))
			check(t, ca.Revoke(dir+"/empty.crl"))
		}
	}
	check(t, os.WriteFile(dir+"/both.crt", []byte(read(dir+"/ca.crt")+read(dir+"/foreign/ca.crt")), 0o600))
	check(t, os.WriteFile(dir+"/password", []byte("secret"), 0o600))
	return dir
}

// endpoint is a member or a separate gateway.
type endpoint struct {
	t                           *testing.T
	name, dir, certs            string
	client, http, console, peer string // addresses
	log                         *slog.Logger
}

// newEndpoint reserves the addresses, and expands the variables in flags. A flag replaces an earlier one of its name.
func newEndpoint(t *testing.T, name, certs, flags string) (e *endpoint, args []string) {
	port, err := ports.Free(4)
	check(t, err)
	e = &endpoint{
		t: t, name: name, dir: t.TempDir(), certs: certs,
		client: ports.Loopback(port), http: ports.Loopback(port), console: ports.Loopback(port + 1), peer: ports.Loopback(port + 2),
	}
	if strings.Contains(flags, "$http") {
		e.http = ports.Loopback(port + 3)
	}
	file, err := os.Create(e.dir + "/log")
	check(t, err)
	t.Cleanup(func() { file.Close() })
	e.log = slog.New(slog.NewTextHandler(file, nil))
	expand := strings.NewReplacer("$certs", certs, "$dir", e.dir, "$client", e.client, "$http", e.http, "$console", e.console,
		"$peer", e.peer, "$public", strings.Replace(e.peer, "127.0.0.1", "0.0.0.0", 1))
	byName := map[string]string{}
	for flag := range strings.FieldsSeq("--listen-client-urls=http://$client --console-listen=$console --console-writes --bcrypt-cost=4 " + flags) {
		byName[strings.Split(flag, "=")[0]] = expand.Replace(flag)
	}
	for _, flag := range byName {
		args = append(args, flag)
	}
	return e, append(args, "--name="+name)
}

func startMember(t *testing.T, certs, flags string) *endpoint {
	e, args := newEndpoint(t, "member", certs, "--data-dir=$dir/data --listen-peer-urls=http://$peer --initial-advertise-peer-urls=http://$peer "+
		"--advertise-client-urls=http://$client --heartbeat-interval=10 "+strings.ReplaceAll(flags, "--without-json", "--enable-grpc-gateway=false"))
	fs := pflag.NewFlagSet("", pflag.ContinueOnError)
	parser := etcdflags.Register(fs)
	allinone.AddMemberFlags(fs, &parser.Daemons)
	check(t, fs.Parse(args))
	config, err := parser.Config(nil)
	check(t, err)
	m, err := allinone.OpenMember(t.Context(), config, allinone.Options{}, e.log)
	check(t, err)
	run(t, m.Run)
	check(t, m.Ready(testContext(t)))
	return e
}

// addGateway starts a separate gateway beside the member e.
func (e *endpoint) addGateway(flags string) *endpoint {
	added, args := newEndpoint(e.t, "gateway", e.certs, flags+" --consensus="+e.peer)
	config := gatewayd.DefaultConfig()
	fs := pflag.NewFlagSet("", pflag.ContinueOnError)
	fs.SetNormalizeFunc(gatewayd.Command().Flags().GetNormalizeFunc())
	config.AddFlags(fs)
	check(e.t, fs.Parse(args))
	dialer := dial.NewGRPC()
	e.t.Cleanup(func() { dialer.Close() })
	registry := prometheus.NewRegistry()
	g, err := gatewayd.New(config, gatewayd.Deps{Log: added.log, Dialer: dialer, Metrics: registry, Gatherer: registry})
	check(e.t, err)
	run(e.t, g.Run)
	check(e.t, g.Ready(testContext(e.t)))
	return added
}

func (e *endpoint) awaitLog(text string) {
	e.t.Helper()
	eventually(e.t, "the log has: "+text, func() bool { return strings.Contains(read(e.dir+"/log"), text) })
}
