package backup

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// rotation has the certificates of two CAs, and a directory that is laid out like a mounted Secret of Kubernetes.
type rotation struct {
	*fixture
	oldDir, newDir, mount string
}

func newRotation(t *testing.T) *rotation {
	t.Parallel()
	program, err := binaries.Of(context.Background(), harness.Compact)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	r := &rotation{&fixture{t: t, ctx: ctx, program: program}, t.TempDir(), t.TempDir(), t.TempDir()}
	r.must(err)
	r.run(program, "certs", "--dir", r.oldDir)
	r.run(program, "certs", "--dir", r.newDir)
	files, err := os.ReadDir(r.oldDir)
	r.must(err)
	for _, file := range files {
		r.must(os.Symlink(filepath.Join("..data", file.Name()), r.file(file.Name())))
	}
	r.publish(r.oldDir, r.oldDir)
	return r
}

func (r *rotation) file(name string) string { return filepath.Join(r.mount, name) }

func (r *rotation) bundle(dirs ...string) (all []byte) {
	for _, dir := range dirs {
		ca, err := os.ReadFile(filepath.Join(dir, "ca.crt"))
		r.must(err)
		all = append(all, ca...)
	}
	return all
}

// publish updates the Secret as the kubelet does, by swapping one symbolic link.
func (r *rotation) publish(issuer string, trusted ...string) {
	version := r.t.TempDir()
	r.must(os.CopyFS(version, os.DirFS(issuer)))
	r.must(os.WriteFile(filepath.Join(version, "ca.crt"), r.bundle(trusted...), 0o600))
	r.must(os.Symlink(version, r.file("..data_tmp")))
	r.must(os.Rename(r.file("..data_tmp"), r.file("..data")))
}

// rotate performs the steps of the manual under load, and calls check after each of them.
func (r *rotation) rotate(check func()) {
	stop := r.load()
	r.publish(r.oldDir, r.oldDir, r.newDir)
	check()
	r.publish(r.newDir, r.oldDir, r.newDir)
	check()
	r.publish(r.newDir, r.newDir)
	check()
	written := stop()
	resp, err := r.client.Get(r.ctx, "load/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	r.must(err)
	if r.t.Logf("%d writes", written); written == 0 || resp.Count != written {
		r.t.Errorf("%d keys after %d writes", resp.Count, written)
	}
}

// load writes new keys until it is stopped. No write may fail.
func (r *rotation) load() (stop func() int64) {
	running, cancel := context.WithCancel(r.ctx)
	var writer sync.WaitGroup
	var written int64
	writer.Go(func() {
		for ; running.Err() == nil; written++ {
			if _, err := r.client.Put(r.ctx, fmt.Sprint("load/", written), "v"); err != nil {
				r.t.Errorf("write %d: %v", written, err)
				return
			}
		}
	})
	r.t.Cleanup(writer.Wait)
	return func() int64 { cancel(); writer.Wait(); return written }
}

// user returns a client that trusts both CAs, and presents the certificate in dir.
func (r *rotation) user(dir string) *tls.Config {
	both := filepath.Join(r.t.TempDir(), "ca.crt")
	r.must(os.WriteFile(both, r.bundle(r.oldDir, r.newDir), 0o600))
	user := filepath.Join(dir, "user-root")
	config, err := transport.TLSInfo{CertFile: user + ".crt", KeyFile: user + ".key", TrustedCAFile: both}.ClientConfig()
	r.must(err)
	return config
}

func (r *rotation) start(opts harness.Options) {
	var err error
	opts.Binaries = binaries
	r.source, err = harness.Start(r.ctx, opts)
	r.must(err)
	r.t.Cleanup(func() {
		if r.t.Failed() {
			r.t.Log(r.source.LogTails(15))
		}
		r.must(r.source.Close())
	})
	r.client, err = r.source.Client(r.source.Endpoints()[0])
	r.must(err)
	r.t.Cleanup(func() { r.client.Close() })
}

// reconnect kills and starts a process, so that the others make new handshakes with it in both directions.
func (r *rotation) reconnect(process string, args ...string) {
	r.must(r.source.Kill(r.ctx, process))
	r.must(r.source.RestartWith(process, args...))
}

func TestRotationOfTheCAWithMembersAndBackup(t *testing.T) {
	tier.Release.Require(t)
	r := newRotation(t)
	ca := r.file("ca.crt")
	r.start(harness.Options{Kind: harness.Compact, TLS: r.user(r.mount), Args: []string{
		"--cert-file", r.file("server.crt"), "--key-file", r.file("server.key"), "--trusted-ca-file", ca, "--client-cert-auth",
		"--peer-cert-file", r.file("peer.crt"), "--peer-key-file", r.file("peer.key"), "--peer-trusted-ca-file", ca,
		"--peer-client-cert-auth", "--peer-cert-allowed-cn=quartet-member",
	}})
	r.metrics = r.freeAddress()
	r.must(r.source.Add(backupProcess, "backup", "run", "--to", filepath.Join(r.mount, "backups"), "--metrics-listen", r.metrics,
		"--flush-interval=50ms", "--temp-dir", t.TempDir(), "--endpoints", r.source.URL(r.source.Endpoints()[2]),
		"--cacert", ca, "--cert", r.file("user-root.crt"), "--key", r.file("user-root.key")))
	replicates := func() {
		r.must(r.source.WaitReady(r.ctx))
		resp, err := r.client.Put(r.ctx, "marker", "v")
		r.must(err)
		r.waitFor("the backup through m3", func() bool { return r.metric("quartet_backup_revision") >= float64(resp.Header.Revision) })
	}
	replicates()
	r.rotate(func() { r.reconnect("m3"); replicates() })

	r.publish(r.newDir) // an empty CA file
	intact := filepath.Join(r.newDir, "ca.crt")
	r.reconnect("m3", "--trusted-ca-file", intact, "--peer-trusted-ca-file", intact)
	replicates()
	for dir, want := range map[string]bool{r.oldDir: false, r.newDir: true} {
		web := http.Client{Timeout: waitTimeout, Transport: &http.Transport{TLSClientConfig: r.user(dir), DisableKeepAlives: true}}
		resp, err := web.Get(r.source.URL(r.source.Endpoints()[0]) + "/version")
		if err == nil {
			resp.Body.Close()
		}
		if (err == nil) != want {
			t.Errorf("a client of the new CA (%t) got the error %v", want, err)
		}
	}
}

func TestRotationOfTheCAWithSeparateDaemons(t *testing.T) {
	tier.Release.Require(t)
	r := newRotation(t)
	// Each process gets the certificate of its role.
	r.start(harness.Options{Kind: harness.Split, Members: 1, Place: func(process string) harness.Place {
		role, _, _ := strings.Cut(process, "-")
		const script = `exec "$@" --tls-cert="$0.crt" --tls-key="$0.key" --tls-ca="${0%/*}/ca.crt"`
		return harness.Place{Host: "127.0.0.1", Command: []string{"sh", "-c", script, r.file(role)}}
	}})
	connects := func(process string) int { return strings.Count(r.source.Log(process), "connected to NATS") }
	r.waitFor("NATS", func() bool { return connects("stored-1") > 0 && connects("gatewayd-1") > 0 })
	r.rotate(func() {
		before := connects("stored-1")
		r.reconnect("stored-1")
		r.waitFor("NATS to accept the store", func() bool { return connects("stored-1") > before })
		r.ok(r.client.Put(r.ctx, "marker", "v"))
	})
	// After a second rotation, the store too must trust a CA that it has not started with.
	r.publish(r.oldDir, r.oldDir)
	store, gateway := connects("stored-1"), connects("gatewayd-1")
	r.reconnect("nats")
	r.waitFor("the store to accept NATS", func() bool { return connects("stored-1") > store && connects("gatewayd-1") > gateway })
	r.publish(r.newDir, r.newDir)
	gateway = connects("gatewayd-1")
	r.reconnect("nats")
	r.waitFor("the gateway to accept NATS", func() bool { return connects("gatewayd-1") > gateway })
}
