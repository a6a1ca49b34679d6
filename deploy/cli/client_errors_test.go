package cli

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/services/lib/certs"
)

// closedAddress returns a loopback address at which nothing listens.
func closedAddress(t *testing.T) string {
	port, err := ports.Free(1)
	if err != nil {
		t.Fatal(err)
	}
	return ports.Loopback(port)
}

// The errors come from real connections, because the remedies depend on gRPC's wording.
func TestFailedConnectionsGetRemedies(t *testing.T) {
	plain := httptest.NewServer(http.NotFoundHandler())
	defer plain.Close()
	secure := httptest.NewUnstartedServer(http.NotFoundHandler())
	secure.EnableHTTP2 = true
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	secure.StartTLS()
	defer secure.Close()
	for endpoint, want := range map[string]string{
		closedAddress(t): "nothing listens there",
		"https://" + plain.Listener.Addr().String(): "does not use TLS",
		secure.Listener.Addr().String():             "--cacert",
		secure.URL:                                  "give the CA",
	} {
		_, got := execute(t.Context(), "quartet", "status", endpoint)
		if !strings.Contains(got, want) || strings.Contains(got, "desc =") {
			t.Errorf("%s: got %s, want %s without gRPC's framing", endpoint, got, want)
		}
	}
}

func TestStatusDoesNotWaitForALoginAtAnEndpointThatIsDown(t *testing.T) {
	_, got := execute(t.Context(), "quartet", "status", closedAddress(t), "--user=root:root")
	if !strings.Contains(got, "nothing listens there") || strings.Contains(got, "deadline") {
		t.Errorf("got %s", got)
	}
}

// leaderlessSource responds to the checks of "snapshot save", and then loses its leader.
type leaderlessSource struct {
	pb.UnimplementedKVServer
	pb.UnimplementedMaintenanceServer
}

func (leaderlessSource) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{}, nil
}

func (leaderlessSource) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{}, nil
}

func (leaderlessSource) Snapshot(*pb.SnapshotRequest, grpc.ServerStreamingServer[pb.SnapshotResponse]) error {
	return rpctypes.ErrGRPCNoLeader
}

func TestSnapshotSaveReportsAnUnavailableEndpoint(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	defer server.Stop()
	pb.RegisterKVServer(server, leaderlessSource{})
	pb.RegisterMaintenanceServer(server, leaderlessSource{})
	go func() { _ = server.Serve(listener) }() // Stop ends it
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, got := execute(ctx, "quartet", "snapshot", "save", filepath.Join(t.TempDir(), "saved.db"), "--endpoints", listener.Addr().String())
	if !strings.Contains(got, "no leader") {
		t.Errorf("got %s", got)
	}
}

func TestFaultsOfTheServerAreNotBlamedOnTheCaller(t *testing.T) {
	dir := t.TempDir()
	ca, err := certs.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	issue := func(name, host string) []tls.Certificate {
		_, issueErr := ca.Issue(certs.Request{File: name, Hosts: []string{host}})
		pair, err := tls.LoadX509KeyPair(filepath.Join(dir, name+".crt"), filepath.Join(dir, name+".key"))
		if err != nil {
			t.Fatal(issueErr, err)
		}
		return []tls.Certificate{pair}
	}
	good := issue("good", "127.0.0.1")
	key := good[0].PrivateKey.(crypto.Signer)
	old := &x509.Certificate{NotAfter: time.Now().Add(-time.Hour)}
	expired, err := x509.CreateCertificate(rand.Reader, old, old, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	for want, config := range map[string]*tls.Config{
		"cannot use its own": {GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return nil, io.EOF }},
		"is out of date":     {Certificates: []tls.Certificate{{Certificate: [][]byte{expired}, PrivateKey: key}}},
		"does not fit":       {Certificates: issue("other", "other.example")},
		// In TLS 1.3, the alert would race with the client's first write.
		"its CA file": {Certificates: good, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: x509.NewCertPool(), MaxVersion: tls.VersionTLS12},
		"connection limit": {GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			return nil, errors.Join(io.EOF, hello.Conn.Close())
		}},
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			server := httptest.NewUnstartedServer(http.NotFoundHandler())
			server.Listener = tls.NewListener(server.Listener, config)
			server.Config.ErrorLog = log.New(io.Discard, "", 0)
			server.Start()
			defer server.Close()
			_, got := execute(t.Context(), "quartet", "status", "https://"+server.Listener.Addr().String(),
				"--cacert", filepath.Join(dir, "ca.crt"), "--cert", filepath.Join(dir, "good.crt"), "--key", filepath.Join(dir, "good.key"))
			if !strings.Contains(got, want) || strings.Contains(got, "give a client certificate") {
				t.Errorf("got %s", got)
			}
		})
	}
}

// In TLS 1.3 the server rejects a certificate after the client's handshake, so the client's first write can fail instead.
func TestFailedFirstWriteNamesTheServersLog(t *testing.T) {
	for _, cause := range []string{"broken pipe", "connection reset by peer"} {
		got := withRemedy(status.Error(codes.Unavailable, "write tcp 127.0.0.1:1->127.0.0.1:2: write: "+cause))
		if !strings.Contains(got.Error(), "its CA file") {
			t.Errorf("got %v", got)
		}
	}
}

func TestTimeoutKeepsTheConnectionError(t *testing.T) {
	t.Parallel() // it waits for a timeout
	flags := addClientFlags(command().Flags())
	err := flags.fs.Set("endpoints", closedAddress(t))
	if err != nil {
		t.Fatal(err)
	}
	client, err := flags.connect()
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	// This call does not wait for a connection, so it returns when the first attempt has failed.
	_ = client.ActiveConnection().Invoke(t.Context(), "/none/None", nil, nil, grpc.WaitForReady(false))
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	_, err = client.MemberList(ctx)
	if err == nil || !strings.Contains(withRemedy(err).Error(), "nothing listens there") {
		t.Errorf("got %v", err)
	}
}

func TestRefusedCallsGetOneRemedy(t *testing.T) {
	cmd, _, _ := command().Find([]string{"member", "list"})
	for err, want := range map[error]string{
		rpctypes.ErrUserEmpty: "auth is enabled: authenticate with --user, or with --cert and --key",
		fmt.Errorf("save: %w", rpctypes.ErrGRPCPermissionDenied):       "such as root, with --user or with --cert and --key",
		fmt.Errorf("connect: %w", withRemedy(rpctypes.ErrAuthFailed)):  "invalid user ID or password; check the name and the password of --user",
		status.Error(codes.Unavailable, "quartet: connection refused"): "connection refused",
	} {
		got := withHint(cmd, nil, err).Error()
		if !strings.HasSuffix(got, want) || strings.Count(got, ";") > 1 || strings.Contains(got, "desc =") {
			t.Errorf("got %s, want the end %s", got, want)
		}
	}
}

func TestUsageHintsAtEndpoints(t *testing.T) {
	t.Setenv("QUARTET_ENDPOINTS", closedAddress(t))
	for args, want := range map[string]bool{"db1:2379": true, "/db1": false, "db1:2379 --endpoints=" + closedAddress(t): false} {
		_, out := execute(t.Context(), strings.Fields("quartet usage "+args)...)
		if strings.Contains(out, "did you mean --endpoints=") != want {
			t.Errorf("%s: %s", args, out)
		}
	}
}

func TestLoginInAnOutageReportsTheReasonOfHealth(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `{"health":"false","reason":"RAFT NO LEADER\u001b"}`, http.StatusServiceUnavailable)
	}))
	defer server.Close()
	config := clientv3.Config{Username: "root", Endpoints: []string{closedAddress(t), server.URL}}
	for cause, want := range map[error]string{
		context.DeadlineExceeded:   `unhealthy: "RAFT NO LEADER\x1b"`,
		rpctypes.ErrGRPCAuthFailed: "check the name and the password",
	} {
		err := explainOutage(config, cause)
		if !strings.Contains(err.Error(), want) {
			t.Errorf("got %q, want %q", err, want)
		}
	}
}

func TestErrorsNameTheIgnoredVariablesOfEtcdctl(t *testing.T) {
	const incomplete = "status --cert=without-key" // fails before it connects
	for _, c := range []struct{ env, args, want string }{
		{"", incomplete, ""},
		{"ETCDCTL_USER=root:hush", incomplete, "USER"},
		{"ETCDCTL_USER=root:hush QUARTET_USER=a:b", incomplete, ""},
		{"ETCDCTL_USER=root:hush", incomplete + " --user=a:b", ""},
		{"ETCDCTL_CACERT=hush ETCDCTL_CERT=hush ETCDCTL_KEY=hush ETCDCTL_ENDPOINTS=hush:1", incomplete, "CACERT ENDPOINTS KEY"},
		{"ETCDCTL_CERT=hush ETCDCTL_ENDPOINTS=hush:1", "member list --key=without-cert " + closedAddress(t), "CERT"},
		{"ETCDCTL_USER=root:hush", "backup run --cert=without-key --to=" + t.TempDir(), "USER"},
		{"ETCDCTL_USER=root:hush", "backup restore --from=" + t.TempDir() + " --data-dir=" + t.TempDir(), ""}, // needs no cluster
	} {
		t.Run(c.env+" "+strings.Fields(c.args)[0], func(t *testing.T) {
			for flag, variable := range clientVariables {
				t.Setenv(variable, "")
				t.Setenv("ETCDCTL_"+strings.ToUpper(flag), "")
			}
			for assignment := range strings.FieldsSeq(c.env) {
				name, value, _ := strings.Cut(assignment, "=")
				t.Setenv(name, value)
			}
			root, args := command(), strings.Fields(c.args)
			root.SetArgs(args)
			cmd, err := root.ExecuteContextC(t.Context())
			if err == nil {
				t.Fatal("the command has succeeded")
			}
			got := withHint(cmd, args, err).Error()
			for name := range strings.FieldsSeq(c.want) {
				if !strings.Contains(got, "ETCDCTL_"+name) || !strings.Contains(got, "QUARTET_"+name) {
					t.Errorf("the error does not name both variables for %s: %s", name, got)
				}
			}
			if strings.Count(got, "ETCDCTL_") != len(strings.Fields(c.want)) || strings.Contains(got, "hush") {
				t.Errorf("the error has another variable or a value: %s", got)
			}
		})
	}
}
