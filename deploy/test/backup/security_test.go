package backup

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

func TestChangedPasswordIsRestored(t *testing.T) {
	tier.Release.Require(t)
	const rootPassword, oldPassword, newPassword = "root-secret", "old-secret", "new-secret"
	onEachSource(t, func(f *fixture) {
		f.ok(f.client.UserAdd(f.ctx, "root", rootPassword))
		f.ok(f.client.RoleAdd(f.ctx, "root"))
		f.ok(f.client.UserGrantRole(f.ctx, "root", "root"))
		f.ok(f.client.UserAdd(f.ctx, "shop", oldPassword))
		f.ok(f.client.AuthEnable(f.ctx))
		f.client = f.connect(f.source, "root", rootPassword)
		f.startBackup("--user=root:" + rootPassword)
		before := f.write(20)
		f.write(5)
		f.catchUp()

		f.ok(f.client.UserChangePassword(f.ctx, "shop", newPassword))
		f.waitFor("the backup of the new password", func() bool {
			return strings.Contains(f.source.Log(backupProcess), "users or roles changed")
		})
		f.write(20)
		after := f.catchUp()

		for _, c := range []struct {
			revision          int64
			accepted, refused string
		}{{before, oldPassword, newPassword}, {after, newPassword, oldPassword}} {
			member := f.restore(toRevision(c.revision))
			f.compare(f.connect(member, "root", rootPassword), c.revision, true)
			f.connect(member, "shop", c.accepted)
			if _, err := clientv3.New(clientConfig(member, "shop", c.refused)); !errors.Is(err, rpctypes.ErrAuthFailed) {
				f.t.Errorf("revision %d: the login with %s returned %v", c.revision, c.refused, err)
			}
		}
		if f.bases() != 1 {
			f.t.Errorf("the backup took %d bases", f.bases())
		}
		if f.source.Kind().Quartet() {
			f.checkExport(f.connect(f.source, "shop", newPassword))
		}
		if log := f.source.Log(backupProcess); strings.Contains(log, rootPassword) {
			f.t.Errorf("the backup logged its password:\n%s", log)
		}
	})
}

// checkExport checks that only root gets the password hashes, and that nobody gets the key that signs tokens.
func (f *fixture) checkExport(notRoot *clientv3.Client) {
	export := func(client *clientv3.Client) (*gatewaypb.ExportUsersResponse, error) {
		return gatewaypb.NewUsersClient(client.ActiveConnection()).Export(f.ctx, &gatewaypb.ExportUsersRequest{})
	}
	for _, client := range []*clientv3.Client{notRoot, f.connect(f.source, "", "")} {
		if _, err := export(client); !errors.Is(rpctypes.Error(err), rpctypes.ErrPermissionDenied) && !errors.Is(rpctypes.Error(err), rpctypes.ErrUserEmpty) {
			f.t.Errorf("the export for %q returned %v", client.Username, err)
		}
	}
	response, err := export(f.client)
	f.must(err)
	state, err := auth.Decode(response.State)
	if f.must(err); len(state.Secret) > 0 {
		f.t.Error("the export has the key that signs tokens")
	}
}

func TestSourceWithTLS(t *testing.T) {
	tier.Release.Require(t)
	onEachSource(t, func(f *fixture) {
		dir, secure := f.t.TempDir(), "https://"+f.freeAddress()
		file := func(name string) string { return filepath.Join(dir, name) }
		f.run(f.program, "certs", "--dir", dir)
		f.must(f.source.Terminate(f.ctx, "m1"))
		// The test keeps using the listener without TLS.
		f.must(f.source.RestartWith("m1", "--listen-client-urls", "http://"+f.source.Endpoints()[0]+","+secure, "--client-cert-auth",
			"--cert-file", file("server.crt"), "--key-file", file("server.key"), "--trusted-ca-file", file("ca.crt")))
		f.must(f.source.WaitReady(f.ctx))
		f.startBackup("--endpoints", secure, "--cacert", file("ca.crt"), "--cert", file("user-root.crt"), "--key", file("user-root.key"))
		f.write(40)
		f.checkRestore(f.catchUp())
	})
}
