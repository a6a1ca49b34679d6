package allinone_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

func (m *testMember) overview() *gatewaypb.Cluster {
	m.t.Helper()
	c, err := gatewaypb.NewOverviewClient(m.connect().ActiveConnection()).Get(m.ctx, &gatewaypb.GetRequest{})
	check(m.t, err)
	return c
}

func TestPeersReconnectAfterAFailedRenewal(t *testing.T) {
	t.Parallel()
	members := newTestMembers(t, 2)
	ca := t.TempDir()
	for _, m := range members {
		m.urls = "https://" + m.peer
	}
	start := func(m *testMember) {
		m.start(append(issue(t, ca, m.name, "127.0.0.1"), initialCluster(members...), "--initial-advertise-peer-urls="+m.urls)...)
	}
	start(members[0])
	start(members[1])
	serve(members...)
	members[1].stop()
	check(t, os.Truncate(filepath.Join(ca, "m1.key"), 20))
	start(members[1])
	serve(members...)
	members[1].eventually("the finding", func() bool {
		return slices.ContainsFunc(members[1].overview().Findings, func(f *gatewaypb.Finding) bool {
			return f.Subject == "peer port of m1" && f.Severity == "ticket"
		})
	})
}

func TestGeneratedCertificatesHaveNoExpiry(t *testing.T) {
	members := newTestMembers(t, 1)
	m := members[0]
	m.urls = "https://" + m.peer
	bootstrap(members, "--peer-auto-tls", "--auto-tls", "--listen-client-urls=http://"+m.client+",https://"+m.otherPeer)
	for path := range trust.Expiries() {
		if strings.HasPrefix(path, m.dir) {
			t.Errorf("the expiry of %s is reported", path)
		}
	}
}
