package supervision

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

const allowPeers = "--allow-unauthenticated-peers="

// guardedMember is a member without TLS. Its file "password" has root's password.
type guardedMember struct {
	*server
	dir   string
	flags []string
}

// newMembers returns members that list each other, and have not started.
func newMembers(t *testing.T, n int, more ...string) (all []*guardedMember) {
	for _, flags := range members(t, n, "http") {
		m := &guardedMember{server: &server{t: t}, dir: t.TempDir()}
		m.flags = slices.Concat(flags, []string{"--bcrypt-cost=4", "--heartbeat-interval=30", "--election-timeout=300"}, more)
		must(t, os.WriteFile(m.dir+"/password", []byte("secret"), 0o600))
		all = append(all, m)
	}
	return all
}

func (m *guardedMember) start(more ...string) {
	m.server = start(m.t, m.dir, member(m.flags, more...)...)
}

// startAlone starts a cluster that has no other member.
func (m *guardedMember) startAlone(more ...string) {
	m.start(append(more, fmt.Sprintf("--initial-cluster=%s=http://%s", strings.TrimPrefix(m.flags[0], "--name="), peerAddress(m.flags)))...)
}

func (m *guardedMember) root() *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{strings.TrimPrefix(m.flags[1], "--listen-client-urls=")}, Username: "root", Password: "secret",
		DialTimeout: patience, Logger: zap.NewNop(),
	})
	must(m.t, err)
	m.t.Cleanup(func() { client.Close() })
	return client
}

func (m *guardedMember) peerPort() *grpc.ClientConn {
	conn, err := grpc.NewClient("passthrough:///"+peerAddress(m.flags), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy(),
		grpc.WithConnectParams(grpc.ConnectParams{MinConnectTimeout: patience})) // reconnects without a pause
	must(m.t, err)
	m.t.Cleanup(func() { conn.Close() })
	return conn
}

func patient(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

// await repeats an attempt until it succeeds.
func await(t *testing.T, attempt func() error) {
	t.Helper()
	for deadline := time.Now().Add(patience); ; time.Sleep(5 * time.Millisecond) {
		err := attempt()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
}

// call sends one message to a method, and returns the error of the first response.
func call(ctx context.Context, conn *grpc.ClientConn, method string, request any) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, method)
	if err != nil {
		return err
	}
	_ = stream.SendMsg(request) // RecvMsg has the error
	_ = stream.CloseSend()
	return stream.RecvMsg(&emptypb.Empty{})
}

// requireClosed asks for a snapshot until the port refuses that, and then tries every other method. No call may succeed.
func (m *guardedMember) requireClosed() {
	m.t.Helper()
	ctx, conn := patient(m.t), m.peerPort()
	await(m.t, func() error {
		err := call(ctx, conn, storepb.Store_Snapshot_FullMethodName, &emptypb.Empty{})
		if err == nil {
			m.t.Fatal("the peer port has served a snapshot")
		}
		if status.Code(err) != codes.PermissionDenied {
			return fmt.Errorf("the peer port is not closed: %w", err)
		}
		return nil
	})
	for _, service := range []grpc.ServiceDesc{
		consensuspb.Consensus_ServiceDesc, consensuspb.ReadIndexes_ServiceDesc, consensuspb.Members_ServiceDesc, consensuspb.Gateways_ServiceDesc,
		consensuspb.ClientURLs_ServiceDesc, consensuspb.Recovery_ServiceDesc, leasepb.Lessor_ServiceDesc, leasepb.Statuses_ServiceDesc,
		storepb.Store_ServiceDesc, storepb.LeaseFeed_ServiceDesc, storepb.Usage_ServiceDesc, storepb.Handover_ServiceDesc, storepb.Receipts_ServiceDesc,
	} {
		var methods []string
		for _, method := range service.Methods {
			methods = append(methods, method.MethodName)
		}
		for _, stream := range service.Streams {
			methods = append(methods, stream.StreamName)
		}
		for _, method := range methods {
			err := call(ctx, conn, "/"+service.ServiceName+"/"+method, &emptypb.Empty{})
			if method != "Inquire" && !strings.Contains(fmt.Sprint(err), allowPeers) {
				m.t.Errorf("%s/%s: %v", service.ServiceName, method, err)
			}
		}
	}
}

func TestPeerPortOfALoneMemberFollowsAuth(t *testing.T) {
	t.Parallel()
	m := newMembers(t, 1)[0]
	m.start()
	m.expect("READY=1")
	ctx, conn, root := patient(t), m.peerPort(), m.root()
	var before *consensuspb.Status
	await(t, func() (err error) {
		before, err = consensuspb.NewConsensusClient(conn).GetStatus(ctx, &consensuspb.GetStatusRequest{})
		return err
	})
	heartbeats, err := storepb.NewStoreClient(conn).Observe(ctx, &storepb.ObserveRequest{})
	must(t, err)
	_, err = heartbeats.Recv()
	must(t, err)
	address := ports.Loopback(freePorts(t, 1))
	gateway := start(t, m.dir, program, "gatewayd", "--client-listen="+address, "--consensus="+peerAddress(m.flags))
	gateway.expect("READY=1")

	_, err = root.UserAdd(ctx, "root", "secret")
	must(t, err)
	_, err = root.UserGrantRole(ctx, "root", "root")
	must(t, err)
	_, err = root.AuthEnable(ctx)
	must(t, err)
	m.requireClosed()
	for err == nil {
		_, err = heartbeats.Recv()
	}
	if status.Code(err) != codes.PermissionDenied {
		t.Errorf("the open stream ended with %v", err)
	}
	stranger := &peerpb.Messages{
		ClusterId: before.ClusterId, To: before.MemberId, From: 7, Epoch: before.Epoch, History: before.History,
		Report: &peerpb.Report{Self: &consensuspb.Member{Id: 7, Protocol: before.Protocol}},
	}
	err = call(ctx, conn, peerpb.Peer_Send_FullMethodName, stranger)
	if !strings.Contains(fmt.Sprint(err), allowPeers) {
		t.Errorf("Raft's messages: %v", err)
	}
	gateway.waitForOutput(allowPeers)

	m.Kill()
	m.start()
	m.requireClosed()
	m.expect("READY=1")
	_, err = m.root().AuthDisable(ctx)
	must(t, err)
	await(t, func() error {
		if code := browse(t, http.MethodGet, "http://"+address+"/health", address, ""); code != http.StatusOK {
			return fmt.Errorf("the gateway responds with %d", code)
		}
		return call(ctx, conn, storepb.Store_Snapshot_FullMethodName, &emptypb.Empty{})
	})
}

func TestAdviceAboutThePeerPortAdmitsAGateway(t *testing.T) {
	t.Parallel()
	m := newMembers(t, 1, "--root-password-file=password")[0]
	m.start()
	m.requireClosed()
	gateway := start(t, m.dir, program, "gatewayd", "--client-listen="+ports.Loopback(freePorts(t, 1)), "--consensus="+peerAddress(m.flags))
	option, variable := gateway.remedy(allowPeers)
	m.waitForOutput(option)
	m.Kill()
	m.server = start(t, m.dir, inShell(variable, member(m.flags), "")...)
	gateway.expect("READY=1")
	m.Kill()
	m.start(option)
	await(t, func() error {
		return call(patient(t), m.peerPort(), storepb.Store_Snapshot_FullMethodName, &emptypb.Empty{})
	})
}

func TestLoneMemberWithAuthGrowsAndShrinks(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		learner bool
		// asked is the member whose client port gets the removal.
		asked, removed int
		flags          []string
	}{
		"voter":                    {asked: 0, removed: 1},
		"learner":                  {learner: true, asked: 0, removed: 1},
		"through the removed":      {asked: 1, removed: 1},
		"leader leaves":            {asked: 1, removed: 0},
		"self-healing, and listed": {asked: 0, removed: 0, flags: []string{"--self-heal"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel() // a removal waits until the members have been connected for some seconds
			all := newMembers(t, 2, append(c.flags, "--root-password-file=password")...)
			all[0].startAlone()
			all[0].expect("READY=1")
			ctx, root := patient(t), all[0].root()
			add := root.MemberAdd
			if c.learner {
				add = root.MemberAddAsLearner
			}
			added, err := add(ctx, []string{"http://" + peerAddress(all[1].flags)})
			must(t, err)
			all[1].start("--initial-cluster-state=existing")
			all[1].expect("READY=1")
			ids := []uint64{added.Header.MemberId, added.Member.ID}
			asked := all[c.asked].root()
			await(t, func() error {
				_, err := asked.MemberRemove(ctx, ids[c.removed])
				if err != nil && !strings.Contains(err.Error(), "unhealthy") {
					t.Fatal(err)
				}
				return err
			})
			all[c.removed].expect("STOPPING=1")
			must(t, all[c.removed].Wait(t.Context()))
			left := all[1-c.removed]
			left.requireClosed()
			_, err = left.root().Put(ctx, "k", "v")
			must(t, err)
			left.Kill()
			left.start()
			left.requireClosed()
		})
	}
}

func TestRemovedMemberLearnsThatFromAClosedPort(t *testing.T) {
	t.Parallel()
	all := newMembers(t, 2, "--root-password-file=password")
	all[0].startAlone()
	all[0].expect("READY=1")
	ctx, root := patient(t), all[0].root()
	added, err := root.MemberAddAsLearner(ctx, []string{"http://" + peerAddress(all[1].flags)})
	must(t, err)
	all[1].start("--initial-cluster-state=existing")
	all[1].expect("READY=1")
	all[1].Kill()
	_, err = root.MemberRemove(ctx, added.Member.ID)
	must(t, err)
	all[1].start("--initial-cluster-state=existing")
	all[1].waitForOutput("removed")
	must(t, all[1].Wait(t.Context()))
}

func TestListedMembersRejoinAfterAForcedRecovery(t *testing.T) {
	t.Parallel()
	all := newMembers(t, 2, "--root-password-file=password", "--self-heal")
	for _, m := range all {
		m.start()
	}
	for _, m := range all {
		m.expect("READY=1")
	}
	stop(all[0].server, all[1].server)
	all[0].start("--force-new-cluster")
	all[0].requireClosed()
	all[1].start("--data-dir=empty")
	root := all[0].root()
	await(t, func() error {
		list, err := root.MemberList(patient(t))
		if err == nil && (len(list.Members) < 2 || slices.ContainsFunc(list.Members, (*etcdserverpb.Member).GetIsLearner)) {
			err = fmt.Errorf("the members are %v", list.Members)
		}
		return err
	})
}
