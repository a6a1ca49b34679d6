package daemon_test

import (
	"context"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	_ "github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/logpb"
	_ "github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/internal/mtls"
	"github.com/quartet-kv/quartet/services/lib/certs"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

// silent serves every service of a member and implements none.
type silent struct{}

func (silent) Register(r grpc.ServiceRegistrar) {
	consensuspb.RegisterConsensusServer(r, listening{})
	storepb.RegisterStoreServer(r, storepb.UnimplementedStoreServer{})
}

// listening takes one proposal before it says so.
type listening struct {
	consensuspb.UnimplementedConsensusServer
}

func (l listening) Propose(stream consensuspb.Consensus_ProposeServer) error {
	if _, err := stream.Recv(); err != nil {
		return err
	}
	return l.UnimplementedConsensusServer.Propose(stream)
}

func (silent) Run(ctx context.Context) error { <-ctx.Done(); return nil }

func issue(t *testing.T, a *certs.Authority, dir, role string) transport.TLSInfo {
	t.Helper()
	if _, err := a.Issue(certs.Request{File: role, CommonName: role, Roles: []string{role}, Hosts: []string{"127.0.0.1"}}); err != nil {
		t.Fatal(err)
	}
	return transport.TLSInfo{
		CertFile: filepath.Join(dir, role+".crt"), KeyFile: filepath.Join(dir, role+".key"),
		TrustedCAFile: filepath.Join(dir, "ca.crt"), ClientCertAuth: true,
	}
}

func serve(t *testing.T, info transport.TLSInfo) (addr string) {
	t.Helper()
	path := "unix:" + filepath.Join(t.TempDir(), "s")
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() {
		ended <- daemon.Serve(ctx, daemon.Front{Addr: path, TLS: &info, Roles: true}, slog.New(slog.DiscardHandler), silent{})
	}()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return path
}

// call asks for the status of a consensusd, and proposes a put behind an alarm to it.
func call(t *testing.T, addr string, options ...grpc.DialOption) (observe, propose error) {
	t.Helper()
	dialer := dial.NewGRPC(options...)
	defer dialer.Close()
	conn, err := dialer.Dial(addr, dial.Control)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	c := consensuspb.NewConsensusClient(conn)
	_, observe = c.GetStatus(ctx, &consensuspb.GetStatusRequest{}, grpc.WaitForReady(len(options) > 1))
	stream, err := c.Propose(ctx)
	if err != nil {
		return observe, err
	}
	payload, _ := proto.Marshal(&logpb.Batch{Commands: []*logpb.Command{{Kind: logpb.Command_ALARM}, {Kind: logpb.Command_PUT}}})
	_ = stream.Send(&consensuspb.ProposeRequest{Payloads: [][]byte{payload}}) // Recv tells
	_, propose = stream.Recv()
	return observe, propose
}

func TestRolesOfCertificatesAreHeld(t *testing.T) {
	dir := t.TempDir()
	a, err := certs.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	addr := serve(t, issue(t, a, dir, daemon.RoleConsensusd))
	// The certificate names an address, the socket has none.
	host := grpc.WithAuthority("127.0.0.1")
	for role, want := range map[string]codes.Code{
		daemon.RoleGatewayd: codes.Unimplemented, daemon.RoleLeased: codes.Unimplemented,
		daemon.RoleStored: codes.PermissionDenied, "": codes.PermissionDenied,
	} {
		secure, err := dial.WithTLS(issue(t, a, dir, role))
		if err != nil {
			t.Fatal(err)
		}
		observe, propose := call(t, addr, secure, host)
		if status.Code(propose) != want {
			t.Errorf("%q proposes: %v, want %v", role, propose, want)
		}
		if role != "" && status.Code(observe) != codes.Unimplemented {
			t.Errorf("%q asks for the status: %v", role, observe)
		}
	}
	if observe, _ := call(t, addr); status.Code(observe) != codes.Unavailable {
		t.Errorf("without TLS: %v", observe)
	}
}

// TestEveryMethodHasCallers keeps the table of roles complete: a method that
// nobody may call is one that was forgotten.
func TestEveryMethodHasCallers(t *testing.T) {
	everybody := []string{daemon.RoleConsensusd, daemon.RoleStored, daemon.RoleLeased, daemon.RoleGatewayd}
	found := 0
	protoregistry.GlobalFiles.RangeFiles(func(f protoreflect.FileDescriptor) bool {
		for i := range f.Services().Len() {
			service := f.Services().Get(i)
			if !strings.HasPrefix(string(service.FullName()), "quartet.") || f.Package() == "quartet.gateway.v1" {
				continue // not served between daemons
			}
			for k := range service.Methods().Len() {
				found++
				full := "/" + string(service.FullName()) + "/" + string(service.Methods().Get(k).Name())
				if !mtls.Allowed(full, everybody) || mtls.Allowed(full, nil) {
					t.Errorf("%s: all may %t, nobody may %t", full, mtls.Allowed(full, everybody), mtls.Allowed(full, nil))
				}
			}
		}
		return true
	})
	if found < 20 {
		t.Errorf("only %d methods are known", found)
	}
}

func TestStrangersAreRefused(t *testing.T) {
	dir, elsewhere := t.TempDir(), t.TempDir()
	ours, err := certs.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	theirs, err := certs.Open(elsewhere)
	if err != nil {
		t.Fatal(err)
	}
	addr := serve(t, issue(t, ours, dir, daemon.RoleConsensusd))
	stranger := issue(t, theirs, elsewhere, daemon.RoleGatewayd)
	stranger.TrustedCAFile = filepath.Join(dir, "ca.crt")
	secure, err := dial.WithTLS(stranger)
	if err != nil {
		t.Fatal(err)
	}
	dialer := dial.NewGRPC(secure, grpc.WithAuthority("127.0.0.1"))
	defer dialer.Close()
	conn, err := dialer.Dial(addr, dial.Control)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if _, err := consensuspb.NewConsensusClient(conn).GetStatus(ctx, &consensuspb.GetStatusRequest{}); status.Code(err) != codes.Unavailable {
		t.Errorf("a certificate of another authority: %v", err)
	}
}

func TestWhatOnlySomeRolesMay(t *testing.T) {
	for method, want := range map[string]string{
		"/quartet.peer.v1.Peer/Send":              "consensusd",
		"/quartet.consensus.v1.Consensus/Propose": "consensusd leased gatewayd",
		"/quartet.consensus.v1.Consensus/Deliver": "stored",
		"/quartet.consensus.v1.Members/AddMember": "gatewayd",
		"/quartet.store.v1.Store/Export":          "stored",
	} {
		roles := []string{daemon.RoleConsensusd, daemon.RoleStored, daemon.RoleLeased, daemon.RoleGatewayd, "nats"}
		roles = slices.DeleteFunc(roles, func(r string) bool { return !mtls.Allowed(method, []string{r}) })
		if got := strings.Join(roles, " "); got != want {
			t.Errorf("%s is for %s", method, got)
		}
	}
}
