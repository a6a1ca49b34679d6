package migrate

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/certs"
)

func TestChangesAfterTheFreezeAreNotCopied(t *testing.T) {
	tier.Release.Require(t)
	forEachSource(t, tier.Etcd, 1, func(f *fixture) {
		f.enableAuth()
		f.login("root", "secret")
		elsewhere := func(c *Config) { c.DataDir = f.TempDir() }
		prompt := f.start(0, nil, elsewhere).waitReady()
		resume := make(chan struct{})
		paused := f.start(0, map[string]func(){
			"the source is frozen": func() {
				select {
				case <-resume:
				case <-f.ctx.Done():
				}
			},
			"users or roles have changed": func() {},
		}).waitReady()
		f.do(f.freeze())
		want := prompt.wait()

		// etcd 3.4 shows this change only in a snapshot. Repeating the cut-over must not adopt the change.
		f.do(f.client.UserChangePassword(f.ctx, "app", "new"))
		f.do(f.freeze())
		restarted := f.start(0, nil, elsewhere)
		if <-restarted.done; !errors.Is(restarted.err, errAuthChanged) {
			f.Errorf("a migration that started after the change returned %v", restarted.err)
		}

		f.do(f.client.UserGrantRole(f.ctx, "app", "root"))
		close(resume)
		if got := paused.wait(); got != want {
			f.Errorf("got %+v, want %+v", got, want)
		}
		f.switchOver()
		f.login("app", "old")
		if _, err := f.client.Get(f.ctx, "key"); !errors.Is(err, rpctypes.ErrPermissionDenied) {
			f.Errorf("a read without a role returned %v", err)
		}
	})
}

func TestFirstRoleAfterTheFreezeIsNotCopied(t *testing.T) {
	tier.Release.Require(t)
	forEachSource(t, tier.Etcd, 1, func(f *fixture) {
		f.do(f.freeze())
		want := f.start(0, nil).wait()
		f.must(os.RemoveAll(f.dirOf(0)))
		f.do(f.client.RoleAdd(f.ctx, "late"))
		f.start(0, nil).waitFailure(errAuthChanged)
		f.do(f.client.RoleDelete(f.ctx, "late"))
		if got := f.start(0, nil).wait(); got != want {
			f.Errorf("got %+v, want %+v", got, want)
		}
	})
}

func TestFreezeOfAnOlderReleaseCanOnlyBeAborted(t *testing.T) {
	tier.Etcd.Require(t)
	f := startSource(t, harness.Options{Kind: harness.Etcd34, Members: 1})
	f.must(setAlarm(f.ctx, f.client, pb.AlarmRequest_ACTIVATE, FreezeID))
	f.start(0, nil).waitFailure(errAmbiguousFreeze)
	f.do(Unfreeze(f.ctx, f.client))
	f.put("key")
}

func TestEtcd35WithASeparateHTTPPortReportsPasswordChanges(t *testing.T) {
	tier.Etcd.Require(t)
	port, err := ports.Free(1)
	if err != nil {
		t.Fatal(err)
	}
	f := startSource(t, harness.Options{Kind: harness.Etcd35, Members: 1, Args: []string{"--listen-client-http-urls=http://" + ports.Loopback(port)}})
	f.do(f.client.UserAdd(f.ctx, "app", "old"))
	src, err := connect(f.ctx, f.config, slog.New(slog.DiscardHandler))
	f.must(err)
	defer src.close()
	// A new cluster decides its version shortly after its start.
	for state := (authState{}); !state.exact; {
		state, err = src.auth(f.ctx)
		f.must(err)
	}
}

// issueCertificates returns the flags of a member that requires certificates, and a configuration for each user.
func (f *fixture) issueCertificates() (flags []string, users map[string]*tls.Config) {
	dir := f.TempDir()
	ca, err := certs.Open(dir)
	f.must(err)
	users = map[string]*tls.Config{}
	for _, name := range []string{"member", "root", "app"} {
		f.do(ca.Issue(certs.Request{File: name, CommonName: name, Hosts: []string{"127.0.0.1"}}))
		base := filepath.Join(dir, name)
		users[name], err = transport.TLSInfo{CertFile: base + ".crt", KeyFile: base + ".key", TrustedCAFile: dir + "/ca.crt"}.ClientConfig()
		f.must(err)
	}
	for _, prefix := range []string{"--", "--peer-"} {
		flags = append(flags, prefix+"client-cert-auth", prefix+"trusted-ca-file="+dir+"/ca.crt",
			prefix+"cert-file="+dir+"/member.crt", prefix+"key-file="+dir+"/member.key")
	}
	return flags, users
}

func TestThreeMembersMigrateOverTLS(t *testing.T) {
	tier.Etcd.Require(t)
	t.Parallel()
	flags, users := (&fixture{T: t}).issueCertificates()
	for _, kind := range sourceKinds {
		t.Run(string(kind), func(t *testing.T) {
			f := startSource(t, harness.Options{Kind: kind, Members: 3, Args: flags, TLS: users["root"]})
			f.enableAuth()
			f.do(f.client.RoleAdd(f.ctx, "all"))
			f.do(f.client.RoleGrantPermission(f.ctx, "all", noBound, noBound, clientv3.PermissionType(clientv3.PermReadWrite)))
			f.do(f.client.UserGrantRole(f.ctx, "app", "all"))
			f.config.TLS = users["app"]
			if _, err := f.freeze(); !errors.Is(err, rpctypes.ErrPermissionDenied) {
				f.Fatalf("a cut-over without the root role returned %v", err)
			}
			f.config.TLS = users["root"]
			var migrations []*running
			for i := range 3 {
				migrations = append(migrations, f.start(i, nil).waitReady())
				f.put(fmt.Sprint("key", i), clientv3.WithLease(f.grant(600)))
			}
			f.do(f.freeze())
			for _, r := range migrations {
				if got, want := r.wait(), migrations[0].wait(); got != want || got.Keys != 3 {
					f.Fatalf("got %+v and %+v, want equal results with 3 keys", got, want)
				}
			}
			want := f.dump()
			f.switchOver()
			if got := f.dump(); got != want {
				f.Errorf("the new cluster has\n%s\nand the source had\n%s", got, want)
			}
			f.login("app", "old")
			f.put("after the migration")
		})
	}
}
