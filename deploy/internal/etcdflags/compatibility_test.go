package etcdflags_test

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"go.etcd.io/etcd/pkg/v3/netutil"

	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
)

// input is a configuration: variables and arguments separated by spaces, and the text of a file.
type input struct{ env, args, file string }

// parse omits the warning about the default data directory, which most inputs would cause.
func (in input) parse(t *testing.T) (etcdflags.Config, error) {
	t.Helper()
	args := strings.Fields(in.args)
	if in.file != "" {
		args = append(args, "--config-file", writeFile(t, in.file))
	}
	c, err := parse(t, strings.Fields(in.env), args...)
	c.Warnings = slices.DeleteFunc(c.Warnings, func(w string) bool { return strings.HasPrefix(w, "'data-dir' was empty") })
	return c, err
}

// exported returns the settings of c, without its messages.
func exported(c etcdflags.Config) map[string]any {
	c.Warnings, c.WithoutEffect = nil, nil
	c.Origins = nil
	fields := map[string]any{}
	for field, value := range reflect.ValueOf(c).Fields() {
		if field.IsExported() {
			fields[field.Name] = value.Interface()
		}
	}
	return fields
}

func TestInputsMeanWhatTheyMeanToEtcd(t *testing.T) {
	for _, tc := range []struct {
		input
		same    string // arguments with the same meaning
		warning string // part of the only warning
	}{
		{input: input{args: "-name a -data-dir=b -enable-pprof -strict-reconfig-check=F"}, same: "--name=a --data-dir=b --enable-pprof=true --strict-reconfig-check=false"},
		{input: input{args: "-name -v -v -vv --snapshot=x --test.outputdir=/x --"}, same: "--name=-v"},
		{input: input{args: "--quota-backend-bytes=0x100 --max-txn-ops=010 --election-timeout=2_000"}, same: "--quota-backend-bytes=256 --max-txn-ops=8 --election-timeout=2000"},
		{input: input{args: "--listen-client-urls= --initial-advertise-peer-urls= --auto-compaction-mode= --auto-compaction-retention="}},
		{input: input{args: "--listen-client-urls=HTTP://localhost:2379,http://localhost:2379"}},
		{input: input{args: "--listen-client-urls=unix:/run/a"}, same: "--listen-client-urls=unix:///run/a"},
		{input: input{args: "--name=a --initial-cluster=default=http://localhost:2380"}, same: "--name=a"},
		{input: input{args: "--watch-progress-notify-interval=0 --auth-token-ttl=0 --max-concurrent-streams=0 --quota-backend-bytes=-1"}},
		{input: input{args: "--grpc-keepalive-interval=0 --grpc-keepalive-timeout=1s"}},
		{input: input{args: "--grpc-keepalive-interval=1ms"}, same: "--grpc-keepalive-interval=1s"},
		{input: input{args: "--cert-file=absent --client-crl-file=absent"}},
		{input: input{args: "--enable-v2=false --proxy=off --discovery= --discovery-fallback=proxy --discovery-dial-timeout=9s --feature-gates=AllBeta=true,"}},
		{input: input{args: "--watch-progress-notify-interval=1ms"}, same: "--watch-progress-notify-interval=100ms", warning: "below the minimum"},
		{input: input{args: "--bcrypt-cost=32"}, warning: "--bcrypt-cost"},
		{input: input{args: "--quota-backend-bytes=8GiB --max-request-bytes=1.5MB"}, same: "--quota-backend-bytes=8589934592 --max-request-bytes=1500000"},
		{input: input{file: "quota-backend-bytes: 8GiB\nmax-request-bytes: 1e6\n"}, same: "--quota-backend-bytes=8589934592 --max-request-bytes=1000000"},
		{input: input{args: "--max-request-bytes=52428800"}, same: "--max-request-bytes=33554432", warning: "are rejected"},
		{input: input{args: "--heartbeat-interval=1 --election-timeout=5000"}, same: "--heartbeat-interval=5 --election-timeout=5000", warning: "--heartbeat-interval"},
		{input: input{args: "--auto-compaction-mode=revision --auto-compaction-retention=1s"}, same: "--auto-compaction-mode=revision --auto-compaction-retention=1000000000", warning: "revisions"},
		{input: input{args: "--auto-tls --client-cert-auth --listen-client-urls=https://localhost:1"}, same: "--auto-tls --client-cert-auth --listen-client-urls=https://localhost:1", warning: "requires client certificates"},
		{input: input{args: "--enable-v2"}, warning: "v2 API"},
		{input: input{args: "--name=a\xff --data-dir=b"}, same: "--name=a\uFFFD --data-dir=b"},
		{input: input{args: "--socket-reuse-port --listen-metrics-urls=http://localhost:2379,http://localhost:1"}, same: "--listen-metrics-urls=http://localhost:1"},
		{input: input{args: "--v2-deprecation=write-only,gone --next-cluster-version-compatible"}},
		{input: input{args: "--auto-tls --cert-file=a --key-file=b --self-signed-cert-validity=0"}, same: "--auto-tls"},
		{input: input{args: "--socket-reuse-port --listen-client-urls=http://127.0.0.1:1,http://0.0.0.0:1,http://[::]:1,http://localhost:2,http://127.0.0.1:2"},
			same: "--listen-client-urls=http://0.0.0.0:1,http://localhost:2"},

		{input: input{env: "ETCD_VERSION=3.5.21"}, warning: "ETCD_VERSION"},
		{input: input{env: "ETCD_OTHER_PASSWORD=secret ETCD_DISCOVERY_PASSWORD=secret"}, warning: "ETCD_OTHER_PASSWORD"},
		{input: input{env: "ETCD_UNSUPPORTED_ARCH=arm ETCD_NAME= ETCD_PROXY=http://proxy:3128 ETCDCTL_API=3"}},
		{input: input{env: "ETCD_ENABLE_V2=maybe"}, warning: "ETCD_ENABLE_V2"},
		{input: input{env: "ETCD_ENABLE_PPROF=Yes ETCD_CORRUPT_CHECK_TIME=1d ETCD_AUTO_COMPACTION_MODE=Revision ETCD_LOG_FORMAT=JSON"},
			same: "--enable-pprof --corrupt-check-time=24h --auto-compaction-mode=revision --log-format=json"},
		{input: input{env: "ETCD_PROXY=on"}, warning: "runs as a member"},
		{input: input{env: "ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL=5"}, warning: "using the default"},
		{input: input{env: "ETCD_LOG_OUTPUT=absent/a.log"}, warning: "log-output is ignored"},
		{input: input{env: "ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME=1h", args: "--corrupt-check-time=2h"}, same: "--corrupt-check-time=2h", warning: "already set"},

		{input: input{file: "name:\nheartbeat-interval: ~\ninitial-cluster-token:\nauth-token: null\nlisten-peer-urls: ''\nclient-transport-security:\n"}},
		{input: input{file: "enable-pprof: yes\nstrict-reconfig-check: Off\n"}, same: "--enable-pprof --strict-reconfig-check=false"},
		{input: input{file: "Name: a\nDATA-DIR: b\ndata-dir: c\nDATA-DIR: d\n"}, same: "--name=a --data-dir=c", warning: "line 4 repeats it"},
		{input: input{file: "debug: maybe\n"}, warning: "debug is ignored"},
		{input: input{file: "log-package-levels: [{a: b}]\n"}, warning: "log-package-levels is ignored"},
		{input: input{file: "auto-compaction-retention: 1.0\n"}, same: "--auto-compaction-retention=1"},
		{input: input{file: "name: a\nname: b\n"}, same: "--name=b", warning: "line 2 repeats it"},
		{input: input{file: "{\n\t\"name\": \"a\",\n\t\"quota-backend-bytes\": 8.589934592e+09,\n\t\"corrupt-check-time\": 6e10\n}"}, same: "--name=a --quota-backend-bytes=8589934592 --corrupt-check-time=1m"},
		{input: input{file: "<<: [{name: a}, {name: b, data-dir: c}]\n"}, same: "--name=a --data-dir=c"},
		{input: input{file: "experimental-snapshot-catch-up-entries: 7\nself-signed-cert-validity: 0\n"}, same: "--snapshot-catchup-entries=7"},
		{input: input{file: "client-transport-security: {allowed-cn: [a, b]}\n"}, same: "--client-cert-allowed-cn=a,b"},
		{input: input{file: "name: a\nusers: [{name: b}]\n"}, same: "--name=a", warning: ":2: unknown key users"},
		{input: input{file: "client-cert-auth: true\n"}, warning: "client-transport-security.client-cert-auth"},
	} {
		got, err := tc.parse(t)
		want, wantErr := input{args: tc.same}.parse(t)
		if err := errors.Join(err, wantErr); err != nil {
			t.Errorf("%+v: %v", tc.input, err)
			continue
		}
		if !reflect.DeepEqual(exported(got), exported(want)) {
			t.Errorf("%+v:\n got %+v\nwant %+v", tc.input, exported(got), exported(want))
		}
		if tc.warning == "" && len(got.Warnings) > 0 || tc.warning != "" && (len(got.Warnings) != 1 || !strings.Contains(got.Warnings[0], tc.warning)) {
			t.Errorf("%+v: warnings %q, want %q", tc.input, got.Warnings, tc.warning)
		}
		if messages := slices.Concat(got.Warnings, got.WithoutEffect); strings.Contains(strings.Join(messages, " "), "secret") {
			t.Errorf("%+v: a password is in %q", tc.input, messages)
		}
	}
}

func TestDiscoveryServiceBlocksOnlyTheFirstStart(t *testing.T) {
	for _, discovery := range []string{"--discovery=http://127.0.0.1:1/token", "--discovery-endpoints=127.0.0.1:1 --discovery-token=t"} {
		dir := t.TempDir()
		in := input{args: discovery + " --data-dir=" + dir + " --wal-dir=" + dir}
		if _, err := in.parse(t); err == nil || !strings.Contains(err.Error(), "--initial-cluster") {
			t.Errorf("%s without data: %v", discovery, err)
		}
		if err := os.WriteFile(filepath.Join(dir, "0000000000000000-0000000000000000.wal"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := in.parse(t); err != nil {
			t.Errorf("%s with data: %v", discovery, err)
		}
	}
}

func TestWildcardListenerAdvertisesDefaultHost(t *testing.T) {
	host, err := netutil.GetDefaultHost()
	if err != nil {
		t.Skipf("no default route: %v", err)
	}
	c, err := input{args: "--name=a --listen-client-urls=http://0.0.0.0:1 --listen-peer-urls=http://0.0.0.0:2"}.parse(t)
	if err != nil {
		t.Fatal(err)
	}
	for _, u := range []string{c.Gateway.AdvertiseClientURLs[0], c.Members[0].PeerURLs[0]} {
		if !strings.Contains(u, host) {
			t.Errorf("%s does not have the host %s", u, host)
		}
	}
}

func TestHelpListsEveryVisibleFlagOnce(t *testing.T) {
	fs := pflag.NewFlagSet("member", pflag.ContinueOnError)
	help := etcdflags.Register(fs).Usages()
	fs.VisitAll(func(f *pflag.Flag) {
		if n := len(regexp.MustCompile(`(?m)^ +--`+f.Name+`[ \[]`).FindAllString(help, -1)); n != 1 && !f.Hidden {
			t.Errorf("--%s is listed %d times", f.Name, n)
		}
	})
}
