package overload

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/services/lib/certs"
)

// target is a kind of server under test.
type target struct {
	name, process string
	limit         int  // of its cgroup, in bytes
	percent       int  // of the calls and connections in the table
	full          bool // its caches are filled before the load
}

var targets = []target{
	{"member", "m1", 256 << 20, 100, false},
	{"gateway", "gatewayd", 128 << 20, 40, false},
	{"full-member", "m1", 256 << 20, 100, true},
	{"full-gateway", "gatewayd", 128 << 20, 40, true},
}

// server is a cluster with one process in a cgroup.
type server struct {
	*harness.Cluster
	cgroup
	address string      // where that process serves clients
	console string      // where it serves the console
	tls     *tls.Config // nil without TLS
}

// splitTarget is all processes of "quartet up --split" in one cgroup.
var splitTarget = target{"up-split", "up", 512 << 20, 100, false}

// startServer starts a cluster of one member, or of three if the row will stop its quorum.
func startServer(t *testing.T, binaries *harness.Binaries, tg target, row row, secure bool) *server {
	s := &server{cgroup: newCgroup(t, tg.limit)}
	program, err := binaries.Of(t.Context(), harness.Compact)
	check(t, err)
	s.Cluster, err = harness.Empty(t.Context(), harness.Options{Kind: harness.Compact, Binaries: binaries, Env: append([]string{"GOMEMLIMIT="}, strings.Fields(row.env)...)})
	check(t, err)
	t.Cleanup(func() { check(t, s.Close()) })
	// A long election timeout raises the request timeout to 25 s, so that a busy machine causes no timeouts.
	members := 1
	electionMillis := 10_000
	if row.outage {
		members = 3
		electionMillis = 2000
	}
	port, err := ports.Free(2*members + 2)
	check(t, err)
	s.address = ports.Loopback(port + 2*members)
	s.console = ports.Loopback(port + 2*members + 1)
	if tg == splitTarget {
		s.address = ports.Loopback(port) // two further gateways follow
		check(t, s.AddProgram(tg.process, "sh", s.command(program, "up", "--split", "--members=1", "--gateways=3", "--log-level=info",
			"--client-addr="+s.address, "--data-dir="+s.DataDir(tg.process))...))
		return s
	}
	url := "http://" + s.address
	var tlsFlags, peers, initial []string
	if secure {
		url = "https://" + s.address
		tlsFlags = s.issueCertificate(t)
	}
	start := func(name, listenFlag, otherURL string, args ...string) {
		if name != tg.process {
			// A leader's budget limits what it sends ahead to a follower, so the members have equal budgets.
			args = append(args, "--memory-budget=192MiB")
			// Once auth is enabled, a lone member would close its peer port to the gateway.
			args = append(args, "--allow-unauthenticated-peers")
			check(t, s.Add(name, append(args, listenFlag+otherURL)...))
		} else {
			args = append(append(args, listenFlag+url, "--console-listen="+s.console, "--console-writes"), tlsFlags...)
			check(t, s.AddProgram(name, "sh", append(s.command(program), args...)...))
		}
		t.Cleanup(func() { s.printCrash(t, name) })
	}
	for i := range members {
		peers = append(peers, ports.Loopback(port+2*i))
		initial = append(initial, fmt.Sprintf("m%d=http://%s", i+1, peers[i]))
	}
	for i, peer := range peers {
		name := fmt.Sprint("m", i+1)
		start(name, "--listen-client-urls=", "http://"+ports.Loopback(port+2*i+1), "member", "--name="+name,
			"--data-dir="+s.DataDir(name), "--listen-peer-urls=http://"+peer, "--initial-advertise-peer-urls=http://"+peer,
			"--initial-cluster="+strings.Join(initial, ","), fmt.Sprint("--election-timeout=", electionMillis))
	}
	if tg.process == "gatewayd" {
		start("gatewayd", "--client-listen=", "", "gatewayd", "--member=m1", "--consensus="+strings.Join(peers, ","))
	}
	return s
}

// issueCertificate sets s.tls, and returns the flags of the server.
func (s *server) issueCertificate(t *testing.T) []string {
	dir := filepath.Join(s.Dir(), "certs")
	authority, err := certs.Open(dir)
	check(t, err)
	_, err = authority.Issue(certs.Request{File: "server", CommonName: "server", Hosts: []string{"127.0.0.1"}})
	check(t, err)
	ca, err := os.ReadFile(filepath.Join(dir, "ca.crt"))
	check(t, err)
	s.tls = &tls.Config{RootCAs: x509.NewCertPool()}
	s.tls.RootCAs.AppendCertsFromPEM(ca)
	return []string{"--cert-file=" + filepath.Join(dir, "server.crt"), "--key-file=" + filepath.Join(dir, "server.key")}
}

// printCrash fails the test with the log of a process that has exited other than by a signal.
func (s *server) printCrash(t *testing.T, name string) {
	status, _ := s.Exited(name)
	if status > 0 {
		t.Errorf("%s exited with status %d:\n%.8000s", name, status, s.Log(name))
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
