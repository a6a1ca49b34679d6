package etcdflags_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
)

func parse(t *testing.T, environ []string, args ...string) (etcdflags.Config, error) {
	t.Helper()
	fs := pflag.NewFlagSet("member", pflag.ContinueOnError)
	f := etcdflags.Register(fs)
	if err := fs.Parse(etcdflags.NormalizeArgs(fs, args)); err != nil {
		return etcdflags.Config{}, err
	}
	return f.Config(environ)
}

func TestBothSpellingsAndDefaults(t *testing.T) {
	c, err := parse(t, nil, "--name", "m1", "--heartbeat-interval=200", "--election-timeout", "2000")
	if err != nil {
		t.Fatal(err)
	}
	if c.Name != "m1" || c.DataDir != "m1.etcd" || c.Consensus.HeartbeatInterval != 200*time.Millisecond || c.Consensus.ElectionTimeout != 2*time.Second {
		t.Errorf("got %+v", c)
	}
	if !slices.Equal(c.Gateway.ClientListen, []string{"http://localhost:2379"}) || len(c.Members) != 1 || c.Members[0].Name != "m1" {
		t.Errorf("defaults: %+v", c)
	}
}

func TestEnvironmentTwins(t *testing.T) {
	c, err := parse(t, []string{"ETCD_NAME=m2", "ETCD_INITIAL_CLUSTER=m1=http://127.0.0.1:1,m2=http://localhost:2380", "PATH=x"})
	if err != nil {
		t.Fatal(err)
	}
	if c.Name != "m2" || len(c.Members) != 2 || etcdflags.Address(c.Members[0].PeerURLs[0]) != "127.0.0.1:1" {
		t.Errorf("got %+v", c)
	}
	if _, err := parse(t, []string{"ETCD_NAME=m2"}, "--name", "m1"); err == nil || !strings.Contains(err.Error(), "shadowed") {
		t.Errorf("a flag beside its variable: %v", err)
	}
}

func TestUnknownFlagIsAnError(t *testing.T) {
	if _, err := parse(t, nil, "--no-such-flag=1"); err == nil {
		t.Error("accepted")
	}
}

func TestIgnoredFlagsAreNamed(t *testing.T) {
	c, err := parse(t, []string{"ETCD_MAX_WALS=3"}, "--snapshot-count=5", "--pre-vote=false", "--feature-gates=LeaseCheckpoint=true")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"--snapshot-count=5", "--max-wals=3", "--pre-vote=false, because pre-vote is always on",
		"--feature-gates=LeaseCheckpoint=true, because lease checkpoints are always on",
	} {
		if !slices.Contains(c.WithoutEffect, want) {
			t.Errorf("%s is not in %v", want, c.WithoutEffect)
		}
	}
}

func TestExperimentalNames(t *testing.T) {
	file := writeFile(t, "experimental-watch-progress-notify-interval: 5s\nexperimental-enable-v2v3: /x\n")
	for _, given := range []struct{ environ, args []string }{
		{nil, []string{"--experimental-watch-progress-notify-interval=5s", "--experimental-initial-corrupt-check=true"}},
		{[]string{"ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL=5s"}, nil},
		{nil, []string{"--config-file=" + file}},
	} {
		c, err := parse(t, given.environ, given.args...)
		if err != nil || c.Gateway.WatchProgressInterval != 5*time.Second {
			t.Errorf("%v: interval %v, %v", given, c.Gateway.WatchProgressInterval, err)
		}
	}
}

func TestEveryViolationAtOnce(t *testing.T) {
	_, err := parse(t, nil, "--proxy=on", "--election-timeout=100", "--listen-client-urls=ftp://127.0.0.1:1",
		"--listen-peer-urls=http://example.com:1", "--initial-cluster-state=odd", "--initial-cluster=other=http://127.0.0.1:1", "--max-txn-ops=-1", "--log-level=loud")
	if err == nil {
		t.Fatal("accepted")
	}
	for _, want := range []string{"--proxy=on", "--election-timeout=100", "ftp://", "expected IP", "--initial-cluster-state=odd", "couldn't find local name", "--max-txn-ops=-1", "--log-level=loud"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q is not named in:\n%v", want, err)
		}
	}
}

func TestRefusedFlagAtItsDefaultIsAccepted(t *testing.T) {
	if _, err := parse(t, nil, "--auth-token=simple", "--auto-compaction-retention=0"); err != nil {
		t.Error(err)
	}
}

func TestClusterStateIsNewOrExisting(t *testing.T) {
	for state, existing := range map[string]bool{"new": false, "existing": true} {
		if c, err := parse(t, nil, "--initial-cluster-state="+state); err != nil || c.Existing != existing {
			t.Errorf("%s: %v, %v", state, c.Existing, err)
		}
	}
	if _, err := parse(t, nil, "--initial-cluster-state=old"); err == nil {
		t.Error("accepted another state")
	}
}

func TestHTTPHasURLsOfItsOwn(t *testing.T) {
	c, err := parse(t, nil, "--listen-client-http-urls=http://127.0.0.1:2381")
	if err != nil || !slices.Equal(c.Gateway.ClientHTTPListen, []string{"http://127.0.0.1:2381"}) {
		t.Errorf("%v, %v", c.Gateway.ClientHTTPListen, err)
	}
}

func TestSecurityFlags(t *testing.T) {
	const peers = "--listen-peer-urls=https://127.0.0.1:2380"
	c, err := parse(t, nil, "--listen-client-urls=https://127.0.0.1:2379", "--cert-file=a", "--key-file=b", "--client-cert-auth", "--tls-min-version=TLS1.3",
		peers, "--initial-advertise-peer-urls=https://127.0.0.1:2380", "--peer-cert-file=c", "--peer-key-file=d", "--peer-cert-allowed-cn=x,y")
	if err != nil {
		t.Fatal(err)
	}
	if !c.Gateway.TLS.ClientCertAuth || c.Gateway.TLS.CertFile != "a" || c.PeerTLS == nil || c.PeerTLS.KeyFile != "d" ||
		!slices.Equal(c.PeerTLS.AllowedCNs, []string{"x", "y"}) || c.PeerTLS.MinVersion != c.Gateway.TLS.TLSInfo.MinVersion {
		t.Errorf("got %+v", c)
	}
	for _, args := range [][]string{
		{"--listen-client-urls=https://127.0.0.1:2379"},
		{peers, "--initial-advertise-peer-urls=https://127.0.0.1:2380"},
		{"--listen-client-urls=https://127.0.0.1:2379", "--cert-file=a"},
		{"--cipher-suites=none"},
		{"--auto-tls", "--self-signed-cert-validity=0"},
	} {
		if _, err := parse(t, nil, args...); err == nil {
			t.Errorf("%v is accepted", args)
		}
	}
}

// sample has every section of etcd's configuration file.
const sample = `
name: 'm1'
data-dir: /data
snapshot-count: 10000
heartbeat-interval: 200
election-timeout: 2000
max-snapshots: 5
quota-backend-bytes: 0
listen-peer-urls: https://127.0.0.1:2380
listen-client-urls: https://127.0.0.1:2379,http://127.0.0.1:2389
initial-advertise-peer-urls: https://127.0.0.1:2380
grpc-keepalive-min-time: 3000000000
client-transport-security:
  cert-file: a.crt
  key-file: a.key
  client-cert-auth: true
  trusted-ca-file: ca.crt
peer-transport-security: {cert-file: p.crt, key-file: p.key, allowed-cn: [x, y]}
log-level: debug
log-outputs: [stderr]
enable-pprof: true
`

func writeFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "etcd.conf.yml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestConfigurationFile(t *testing.T) {
	path := writeFile(t, sample)
	// As in etcd, what stands beside the file does not count.
	c, err := parse(t, []string{"ETCD_CONFIG_FILE=" + path, "ETCD_DATA_DIR=/elsewhere"}, "--heartbeat-interval=7", "--max-txn-ops=5")
	if err != nil {
		t.Fatal(err)
	}
	if c.Name != "m1" || c.DataDir != "/data" || c.Consensus.HeartbeatInterval != 200*time.Millisecond || c.Gateway.TxnOpsMax != 128 || c.LogLevel != "debug" {
		t.Errorf("got %+v", c)
	}
	if g := c.Gateway; g.PingIntervalMin != 3*time.Second || !g.TLS.ClientCertAuth || g.TLS.TrustedCAFile != "ca.crt" || len(g.ClientListen) != 2 || !g.Profiles {
		t.Errorf("gateway: %+v", g)
	}
	if c.PeerTLS == nil || c.PeerTLS.KeyFile != "p.key" || !slices.Equal(c.PeerTLS.AllowedCNs, []string{"x", "y"}) {
		t.Errorf("between members: %+v", c.PeerTLS)
	}
	for _, want := range []string{"--heartbeat-interval=7 beside --config-file", "--data-dir=/elsewhere beside --config-file", "--max-snapshots=5", "--snapshot-count=10000"} {
		if !slices.Contains(c.WithoutEffect, want) {
			t.Errorf("%q is not in %q", want, c.WithoutEffect)
		}
	}
}

func TestConfigurationFileWithMistakes(t *testing.T) {
	path := writeFile(t, "enable-pprof: maybe\npeer-transport-security: true\ndiscovery-config: {token: x}\nmax-txn-ops: none\ncors: [[a]]\n")
	_, err := parse(t, nil, "--config-file="+path)
	if err == nil {
		t.Fatal("accepted")
	}
	for _, want := range []string{":1: invalid argument", ":2: peer-transport-security", "--discovery-token", ":5: cors", "--max-txn-ops=none"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q is not named in:\n%v", want, err)
		}
	}
}

func TestPrintedConfigurationIsAFile(t *testing.T) {
	printed := func(path string) string {
		fs := pflag.NewFlagSet("member", pflag.ContinueOnError)
		f := etcdflags.Register(fs)
		if _, err := f.Config([]string{"ETCD_CONFIG_FILE=" + path}); err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		if err := f.Print(&out); err != nil {
			t.Fatal(err)
		}
		return out.String()
	}
	first := printed(writeFile(t, sample))
	if !strings.Contains(first, "  cert-file: p.crt") {
		t.Errorf("printed:\n%s", first)
	}
	if second := printed(writeFile(t, first)); second != first {
		t.Errorf("printed, read and printed:\n%s\nwant\n%s", second, first)
	}
}
