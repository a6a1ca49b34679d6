package daemons

import (
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/deploy/internal/allinone"
	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/services/lib/certs"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

const (
	serverTLS = "--cert-file=$certs/server.crt --key-file=$certs/server.key --listen-client-urls=https://$client "
	mutualTLS = serverTLS + "--trusted-ca-file=$certs/ca.crt "
)

// read returns the content of a file, or "" if there is none.
func read(path string) string {
	content, _ := os.ReadFile(path)
	return string(content)
}

// newCertificates returns a directory with the files that the tests' flags name.
func newCertificates(t *testing.T) string {
	a := newAuthority(t)
	a.issue(t, certs.Request{File: "unusual", CommonName: "Zoë\n"})
	a.issue(t, certs.Request{File: "nameless", Hosts: []string{"app.example"}})
	check(t, a.Revoke(a.path("bob.crl"), a.bob))
	check(t, a.Revoke(a.path("empty.crl")))
	foreign, err := certs.Open(a.path("foreign"))
	check(t, err)
	check(t, errorOf(foreign.Issue(certs.Request{File: "eve", CommonName: "eve"})))
	check(t, os.WriteFile(a.path("both.crt"), []byte(read(a.path("ca.crt"))+read(a.path("foreign/ca.crt"))), 0o600))
	check(t, os.WriteFile(a.path("password"), []byte("secret"), 0o600))
	return a.dir
}

// endpoint is a member or a separate gateway that takes real flags, and listens on sockets.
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
		"--advertise-client-urls=http://$client --heartbeat-interval=10 --engine=memory "+strings.ReplaceAll(flags, "--without-json", "--enable-grpc-gateway=false"))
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
