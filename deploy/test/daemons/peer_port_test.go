package daemons

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/metadata"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/consensus"
)

const openPeerPort = "requires no certificate on its peer port"

func TestStatusWarnsOfEachOpenPeerPort(t *testing.T) {
	skipIfShort(t)
	const (
		https = "--listen-peer-urls=https://$public "
		pair  = "--peer-cert-file=$certs/server.crt --peer-key-file=$certs/server.key "
		ca    = "--peer-trusted-ca-file=$certs/ca.crt "
	)
	certs := newCertificates(t)
	for flags, open := range map[string]bool{
		"--listen-peer-urls=http://$peer":               false,
		"--listen-peer-urls=http://$public":             true,
		pair + ca + "--listen-peer-urls=http://$public": true,
		https + pair:                   true,
		https + pair + ca:              false,
		https + ca + "--peer-auto-tls": true,
	} {
		t.Run("", func(t *testing.T) {
			warning := alice.status(startMember(t, certs, mutualTLS+"--client-cert-auth "+flags)).Members[0].Warning
			if strings.Contains(warning, openPeerPort) != open {
				t.Errorf("%s: the warning is %q", flags, warning)
			}
		})
	}
}

func TestMemberLogsItsOpenPeerPortOnceAuthIsEnabled(t *testing.T) {
	t.Parallel()
	member := startMember(t, newCertificates(t), "--listen-peer-urls=http://$public --allow-unauthenticated-peers")
	if strings.Contains(plaintext.status(member).Members[0].Warning+read(member.dir+"/log"), openPeerPort) {
		t.Error("the member warns without auth")
	}
	member.addGateway("--root-password-file=$certs/password")
	member.awaitLog(openPeerPort)
}

func TestStatusWarnsOfAPeerPortOnlyWhileASecondMemberOpensIt(t *testing.T) {
	t.Parallel()
	member := startMember(t, newCertificates(t), "--listen-peer-urls=http://$public --root-password-file=$certs/password")
	conn := plaintext.grpc(member)
	login, err := pb.NewAuthClient(conn).Authenticate(testContext(t), &pb.AuthenticateRequest{Name: "root", Password: "secret"})
	check(t, err)
	root := metadata.AppendToOutgoingContext(testContext(t), "token", login.Token)
	warns := func() bool {
		summary, err := gatewaypb.NewOverviewClient(conn).Get(root, &gatewaypb.GetRequest{})
		check(t, err)
		return slices.ContainsFunc(summary.Members, func(m *gatewaypb.Member) bool { return strings.Contains(m.Warning, openPeerPort) })
	}
	if warns() || strings.Contains(read(member.dir+"/log"), openPeerPort) {
		t.Error("the member warns of a closed port")
	}
	absent, _ := newEndpoint(t, "absent", "", "")
	added, err := pb.NewClusterClient(conn).MemberAdd(root, &pb.MemberAddRequest{PeerURLs: []string{"http://" + absent.peer}, IsLearner: true})
	check(t, err)
	eventually(t, "the status warns", warns)
	member.awaitLog(openPeerPort)
	_, err = pb.NewClusterClient(conn).MemberRemove(root, &pb.MemberRemoveRequest{ID: added.Member.ID})
	check(t, err)
	eventually(t, "the warning is gone", func() bool { return !warns() })
}

func TestGatewayWithClientCertificatesLogsAnOpenPeerPort(t *testing.T) {
	t.Parallel()
	startMember(t, newCertificates(t), "--listen-peer-urls=http://$public").addGateway(mutualTLS).awaitLog(openPeerPort)
}

func TestSeparateConsensusdPublishesItsOpenPort(t *testing.T) {
	for host, open := range map[string]bool{"127.0.0.1": false, "0.0.0.0": true} {
		t.Run(host, func(t *testing.T) {
			e, _ := newEndpoint(t, "m1", "", "")
			cmd := consensusd.Command()
			cmd.SetArgs([]string{
				"--name=m1", "--data-dir=" + e.dir + "/data", "--log-level=error", "--listen=" + strings.Replace(e.client, "127.0.0.1", host, 1),
				"--member=name=m1,peer=http://" + e.client,
			})
			run(t, cmd.ExecuteContext)
			var status *consensuspb.Status
			eventually(t, "consensusd responds", func() bool {
				status, _ = consensuspb.NewConsensusClient(plaintext.grpc(e)).GetStatus(testContext(t), &consensuspb.GetStatusRequest{})
				return status != nil
			})
			if strings.Contains(status.ClientSettings[consensus.OpenPeerPort], "--tls-ca") != open {
				t.Errorf("the settings are %v", status.ClientSettings)
			}
		})
	}
}
