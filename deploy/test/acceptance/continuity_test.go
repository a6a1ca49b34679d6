package acceptance

import (
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/certs"
)

// application is a program with clientv3 that watches, waits for two locks and keeps a lease alive, all under the prefix "shop/".
type application struct {
	*users
	hot, quiet clientv3.WatchChan
	alive      <-chan *clientv3.LeaseKeepAliveResponse
	// locked receives the results of a Mutex and of a call of the Lock service.
	locked chan error
}

var shopKeys = perm(authpb.Permission_READWRITE, "shop/", "shop0")

// startApplication begins its watches at a revision that has an event for one of them, and compacts that revision.
func (u *users) startApplication(client *clientv3.Client) *application {
	a := &application{users: u, locked: make(chan error, 2)}
	ctx := slowContext(u.t)
	u.write("shop/hot")
	u.must(client.Get(ctx, "shop/hot")) // the client's endpoint may lag
	a.hot = u.established(client, "shop/hot")
	a.quiet = u.established(client, "shop/quiet")
	u.compact()
	session, err := concurrency.NewSession(client, concurrency.WithTTL(600), concurrency.WithContext(ctx))
	u.must(session, err)
	short, err := client.Grant(ctx, 9)
	u.must(short, err)
	a.alive, err = client.KeepAlive(ctx, short.ID)
	u.must(a.alive, err)
	u.write("shop/lock/mutex/holder")
	u.write("shop/lock/service/holder")
	go func() { a.locked <- concurrency.NewMutex(session, "shop/lock/mutex").Lock(ctx) }()
	go func() {
		request := &v3lockpb.LockRequest{Name: []byte("shop/lock/service"), Lease: int64(session.Lease())}
		a.locked <- second(v3lockpb.NewLockClient(client.ActiveConnection()).Lock(ctx, request))
	}()
	eventually(ctx, u.t, "both locks have a waiter", func() bool {
		keys, err := client.Get(ctx, "shop/lock/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		return err == nil && keys.Count == 4
	})
	return a
}

// requireEvent writes a key, and requires that this is the next event of its watcher.
func (a *application) requireEvent(key string, events clientv3.WatchChan) {
	a.t.Helper()
	written, err := pb.NewKVClient(a.tg.conn).Put(a.ctx, &pb.PutRequest{Key: []byte(key)})
	a.must(written, err)
	if r := nextResult(events); len(r.Events) != 1 || r.Events[0].Kv.ModRevision != written.Header.Revision {
		a.t.Fatalf("the watcher of %s gets %+v, %v; want revision %d", key, r, r.Err(), written.Header.Revision)
	}
}

// finish requires that the application has lost nothing, and then deletes its keys.
func (a *application) finish() {
	a.t.Helper()
	a.requireEvent("shop/hot", a.hot)
	a.requireEvent("shop/quiet", a.quiet)
	for _, key := range []string{"shop/lock/mutex/holder", "shop/lock/service/holder"} {
		a.must(pb.NewKVClient(a.tg.conn).DeleteRange(a.ctx, &pb.DeleteRangeRequest{Key: []byte(key)}))
		a.must(nil, <-a.locked)
	}
	for len(a.alive) > 0 {
		<-a.alive
	}
	if <-a.alive == nil {
		a.t.Fatal("the lease has ended")
	}
	a.must(pb.NewKVClient(a.tg.conn).DeleteRange(a.ctx, &pb.DeleteRangeRequest{Key: shopKeys.Key, RangeEnd: shopKeys.RangeEnd}))
}

// compact compacts all revisions up to the present one.
func (u *users) compact() {
	u.write("other")
	kv := pb.NewKVClient(u.tg.conn)
	written, err := kv.Put(u.ctx, &pb.PutRequest{Key: []byte("other")})
	u.must(written, err)
	u.must(kv.Compact(u.ctx, &pb.CompactionRequest{Revision: written.Header.Revision, Physical: true}))
}

func TestApplicationContinuesThroughChangesOfAuth(t *testing.T) {
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		u := newUsers(t, tg)
		u.add("shop", shopKeys)
		changes := []func(){
			func() { u.enable() },
			func() { // a tool reconciles the role
				u.must(u.auth.RoleRevokePermission(u.ctx, &pb.AuthRoleRevokePermissionRequest{Role: "shop", Key: shopKeys.Key, RangeEnd: shopKeys.RangeEnd}))
				u.must(u.auth.RoleGrantPermission(u.ctx, &pb.AuthRoleGrantPermissionRequest{Name: "shop", Perm: shopKeys}))
			},
			func() { // a tool replaces the user, who keeps the password
				u.must(u.auth.UserDelete(u.ctx, &pb.AuthUserDeleteRequest{Name: "shop"}))
				u.must(u.auth.UserAdd(u.ctx, &pb.AuthUserAddRequest{Name: "shop", Password: "shop"}))
				u.must(u.auth.UserGrantRole(u.ctx, &pb.AuthUserGrantRoleRequest{User: "shop", Role: "shop"}))
			},
		}
		if tg.Kind().Quartet() {
			changes = append(changes, func() {
				u.must(gatewaypb.NewTokensClient(tg.conn).ReplaceKey(u.ctx, &gatewaypb.ReplaceKeyRequest{}))
				u.ctx = u.as("root")
			})
		}
		for i, change := range changes {
			t.Log("change", i)
			awaitWatchers(t, tg, 0)
			client := u.clientAs("shop")
			a := u.startApplication(client)
			awaitWatchers(t, tg, 4) // a new request may fail during a change
			change()
			a.finish()
			client.Close()
		}
	}, harness.Compact, harness.Split, harness.Etcd37)
}

func awaitWatchers(t *testing.T, tg *target, want float64) {
	t.Helper()
	waitMetrics(t, tg.Endpoints()[0], func(all families) error {
		if got := all.values()["etcd_debugging_mvcc_watcher_total{}"]; got != want {
			return fmt.Errorf("%v watchers, want %v", got, want)
		}
		return nil
	})
}

// addCertifyingGateway starts a gateway that requires client certificates, and returns its address.
func addCertifyingGateway(t *testing.T, tg *target, server transport.TLSInfo) string {
	t.Helper()
	consensus := tg.Members()[0].Peer
	for _, p := range tg.Processes() {
		if p.Name == "consensusd-1" {
			consensus = p.Address
		}
	}
	return addedGateways{t, tg, consensus}.start("certifying", "--client-cert-auth",
		"--cert-file="+server.CertFile, "--key-file="+server.KeyFile, "--trusted-ca-file="+server.TrustedCAFile, "--client-crl-file="+server.CRLFile)
}

// One client has replaced its certificate files before the old certificate is revoked. The others still use the old one.
func TestRevokedCertificateReceivesNoEventAndItsSuccessorLosesNone(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{Members: 2, Gateways: 1, Env: one.Env}, func(t *testing.T, tg *target) {
		u := newUsers(t, tg)
		ca := newAuthority(t)
		server := ca.issue(certs.Request{File: "server", Hosts: []string{"127.0.0.1"}})
		server.CRLFile = filepath.Join(ca.dir, "revoked.crl")
		u.must(nil, ca.Revoke(server.CRLFile))
		address := addCertifyingGateway(t, tg, server)
		files := ca.issue(certs.Request{File: "shop", CommonName: "shop"})
		renewing := ca.client(files)
		old, err := renewing.GetClientCertificate(nil)
		u.must(old, err)
		stolen := ca.client(ca.trust())
		stolen.Certificates = append(stolen.Certificates, *old)

		u.add("shop", shopKeys)
		conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(credentials.NewTLS(stolen)), grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
		u.must(conn, err)
		defer conn.Close()
		client := u.clientWith(clientv3.Config{Endpoints: []string{address}, TLS: renewing})
		a := u.startApplication(client)
		raw := u.rawWatch(u.ctx, conn, "shop/hot")
		web := u.watchByJSON(&http.Client{Transport: &http.Transport{TLSClientConfig: stolen}}, "https://"+address)
		defer web.Close()

		ca.issue(certs.Request{File: "shop", CommonName: "shop"})
		u.must(nil, ca.Revoke(server.CRLFile, old.Leaf))
		a.finish()
		if got := outcome(second(raw.Recv())); !strings.Contains(got, "certificate was revoked") {
			t.Errorf("gRPC with the revoked certificate gets %s", got)
		}
		if rest, _ := io.ReadAll(web); strings.Contains(string(rest), "events") || u.ctx.Err() != nil {
			t.Errorf("JSON with the revoked certificate gets %s", rest)
		}

		a = u.startApplication(u.clientWith(clientv3.Config{Endpoints: []string{address}, TLS: renewing}))
		u.enable()
		a.finish()
	}, harness.Compact, harness.Split)
}

// watchByJSON returns the responses to a watch of the key "shop/hot".
func (u *users) watchByJSON(client *http.Client, url string) io.ReadCloser {
	request, err := http.NewRequestWithContext(u.ctx, http.MethodPost, url+"/v3/watch", strings.NewReader(`{"create_request":{"key":"c2hvcC9ob3Q="}}`))
	u.must(request, err)
	response, err := client.Do(request)
	u.must(response, err)
	if response.StatusCode != http.StatusOK {
		u.t.Fatal(response.Status)
	}
	return response.Body
}
