package backup

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/harness"
)

func TestChangedPasswordIsRestored(t *testing.T) {
	const rootPassword, oldPassword, newPassword = "root-secret", "old-secret", "new-secret"
	onEachSource(t, func(f *fixture) {
		f.ok(f.client.UserAdd(f.ctx, "root", rootPassword))
		f.ok(f.client.RoleAdd(f.ctx, "root"))
		f.ok(f.client.UserGrantRole(f.ctx, "root", "root"))
		f.ok(f.client.UserAdd(f.ctx, "shop", oldPassword))
		f.ok(f.client.AuthEnable(f.ctx))
		f.client = f.connect(f.source, "root", rootPassword)
		flags := []string{"--user=root:" + rootPassword}
		if f.source.Kind() == harness.Etcd34 { // it does not report the change, which therefore waits for a regular base
			flags = append(flags, "--base-interval=5s")
		}
		f.startBackup(flags...)
		before := f.write(20)
		f.write(5)
		f.catchUp()

		f.ok(f.client.UserChangePassword(f.ctx, "shop", newPassword))
		bases := 1 // without the new password
		if f.source.Kind() == harness.Etcd34 {
			bases = f.bases() + 1 // a regular base may have begun before the change
		}
		f.waitFor("a base with the new password", func() bool { return f.bases() > bases })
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
		if log := f.source.Log(backupProcess); strings.Contains(log, rootPassword) {
			f.t.Errorf("the backup logged its password:\n%s", log)
		}
	})
}

func TestSourceWithTLS(t *testing.T) {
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
