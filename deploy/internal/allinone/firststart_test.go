package allinone_test

import (
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/allinone"
)

func TestFirstStartOnABusyPeerPortFixesNoMembership(t *testing.T) {
	m := newTestMembers(t, 1)[0]
	busy, err := net.Listen("tcp", m.peer)
	check(t, err)
	defer busy.Close()
	config, err := m.parse("--initial-advertise-peer-urls=" + m.urls)
	check(t, err)
	member, err := allinone.OpenMember(t.Context(), config, allinone.Options{}, slog.New(slog.DiscardHandler))
	if err == nil {
		err = member.Run(m.ctx)
	}
	if err == nil || config.HasData() {
		t.Errorf("the start returned %v; the member has data: %v", err, config.HasData())
	}
}

func TestDiscoveryIsRepeatedIfTheLogHasNoEntries(t *testing.T) {
	members := newTestMembers(t, 2)
	records := names{service: "_etcd-server._tcp"}
	for _, m := range members {
		records.ports = append(records.ports, port(t, m.peer))
	}
	records.serve(t)
	flags := func(m *testMember) []string {
		return []string{"--discovery-srv=" + domain, "--initial-advertise-peer-urls=" + m.urls}
	}

	// A crash leaves the files that exist before the member runs.
	crashed := members[0]
	config, err := crashed.parse(append(flags(crashed), "--data-dir="+filepath.Join(t.TempDir(), "data"))...)
	check(t, err)
	member, err := allinone.OpenMember(t.Context(), config, allinone.Options{}, slog.New(slog.DiscardHandler))
	check(t, err)
	dir := filepath.Join(crashed.dir, "consensus")
	check(t, os.CopyFS(dir, os.DirFS(config.ConsensusDir())))
	stopped, stop := context.WithCancel(t.Context())
	stop()
	_ = member.Run(stopped) // closes the files
	if !consensusd.Begun(dir) {
		t.Fatal("the copy lacks the bootstrap marker")
	}

	for _, m := range members {
		m.start(flags(m)...)
	}
	serve(members...)
	waitNames(t, crashed.ctx, crashed.client, []string{"m1", "m2"})
}

func TestDiscoveredPeersNeedTheDomainInTheirCertificateWithoutACA(t *testing.T) {
	m := newTestMembers(t, 1)[0]
	m.urls = "https://" + m.peer
	names{"_etcd-server-ssl._tcp", []int{port(t, m.peer)}}.serve(t)
	withCA := append([]string{"--discovery-srv=" + domain, "--initial-advertise-peer-urls=" + m.urls}, issue(t, t.TempDir(), "peer", domain)...)
	for want, flags := range map[string][]string{"": withCA, domain: append(slices.Clone(withCA), "--peer-trusted-ca-file=")} {
		config, err := m.parse(flags...)
		check(t, err)
		if got := config.PeerTLS.ServerName; got != want {
			t.Errorf("%v: server name %q, want %q", flags, got, want)
		}
	}
}

func TestPeerAddressCannotHaveTwoSchemes(t *testing.T) {
	m := newTestMembers(t, 1)[0]
	m.urls += ",https://" + m.peer
	if _, err := m.parse("--peer-auto-tls"); err == nil {
		t.Errorf("accepted %s", m.urls)
	}
}

func port(t *testing.T, addr string) int {
	t.Helper()
	_, text, err := net.SplitHostPort(addr)
	check(t, err)
	n, err := strconv.Atoi(text)
	check(t, err)
	return n
}
