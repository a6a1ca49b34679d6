package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/services/lib/settings"
)

// warningLine matches the warnings of a tool, of --print-config, and of both log formats.
var warningLine = regexp.MustCompile(`warning: |level=WARN|"level":"warn"`)

// TestIgnoredInputIsNamed runs commands that print their configuration, or fail before they connect.
func TestIgnoredInputIsNamed(t *testing.T) {
	const (
		member     = "member --print-config --data-dir=data "
		up         = "up --print-config "
		stored     = "stored --print-config --data-dir=data --member-consensus=c:1 "
		gatewayd   = "gatewayd --print-config --consensus=c:1 "
		kubernetes = "QUARTET_PORT=tcp://10.0.0.1:2379 QUARTET_SERVICE_HOST=10.0.0.1 QUARTET_SERVICE_PORT_CLIENT=2379 " +
			"QUARTET_PORT_2379_TCP_ADDR=10.0.0.1 QUARTET_STORED_SERVICE_PORT=2481 QUARTET_MEMBER_PORT=tcp://10.0.0.2:2379"
		clients = " QUARTET_USER=root:hunter2 QUARTET_CACERT=ca.crt QUARTET_ENDPOINTS=a:1 ETCDCTL_API=3 QUARTET_ENGINE="
	)
	for _, test := range []struct{ env, args, file, want string }{
		{args: member, env: kubernetes + clients + " QUARTET_MEMBER_ROOT_PASSWORD=hunter2 QUARTET_MEMBER_SELF_HEAL=on ETCD_NAME=default"},
		{args: member, env: "QUARTET_MEMBER_DATA_DIR=hunter2", want: "QUARTET_MEMBER_DATA_DIR is ignored, because this command does not read it; use ETCD_DATA_DIR"},
		{args: member, env: "QUARTET_STORED_ENGINE=pebble", want: "use QUARTET_MEMBER_ENGINE"},
		{args: member, env: "quartet_member_engine=pebble", want: "use QUARTET_MEMBER_ENGINE"},
		{args: member, env: "QUARTET_MEMBER_ROOT_PASWORD=hunter2", want: "QUARTET_MEMBER_ROOT_PASWORD is ignored"},
		{args: member, env: "ETCD_NAEM=a", file: "data-dir: data", want: "ETCD_NAEM is ignored"},
		{args: member, file: "data-dir: other\ndata-dir: data", want: "key data-dir in line 1 is ignored"},
		{args: member, file: "data-dir: data\n---\nname: a", want: "only the first YAML document"},
		{args: member, file: "---\ndata-dir: data\n---\n# the end\n"},
		{args: member + "-name a -name default", want: "--name is given more than once"},
		{args: member + "--data-dir=data --engine=badger --engine=pebble --console-listen=:1 --console-listen=:2"},
		{args: member + "--distributed-tracing-address=a:1", want: "ignored without --enable-distributed-tracing"},
		{args: member + "--distributed-tracing-address=a:1", env: "ETCD_ENABLE_DISTRIBUTED_TRACING=true"},
		{args: member + "--restore-identity-file=key", want: "ignored without --restore-from"},
		{args: up, env: kubernetes + clients + " QUARTET_UP_MEMBERS=1"},
		{args: up, env: "QUARTET_ROOT_PASSWORD=hunter2", want: "QUARTET_ROOT_PASSWORD is ignored"},
		{args: up, env: "ETCD_DATA_DIR=data", want: "use QUARTET_UP_DATA_DIR"},
		{args: up, env: "QUARTET_STORED_QUOTA_BYTES=1GiB", want: "QUARTET_STORED_QUOTA_BYTES is ignored"},
		{args: up + "--split --tls", env: "QUARTET_STORED_QUOTA_BYTES=1GiB"},
		{args: up + "--split", env: "QUARTET_MEMBER_ROOT_PASSWORD=hunter2", want: "QUARTET_MEMBER_ROOT_PASSWORD is ignored"},
		{args: up + "--split --tls=false"},
		{args: up + "--tls=false"},
		{args: up, file: "up: {split: false, tls: true}"},
		{args: up, file: "up: {split: false, tls: false}"},
		{args: up, env: "QUARTET_UP_TLS=true", want: "--tls is ignored without --split"},
		{args: up + "--tls", want: "--tls is ignored without --split"},
		{args: up, file: "stored: {quota-bytes: 1GiB}", want: "stored.quota-bytes"},
		{args: stored, env: kubernetes + " QUARTET_GATEWAYD_ROOT_PASSWORD=hunter2 QUARTET_UP_SPLIT=true", file: "gatewayd: {name: a}"},
		{args: stored, env: "QUARTET_STORED_QUOTA=1GiB", want: "QUARTET_STORED_QUOTA is ignored"},
		{args: gatewayd, env: "QUARTET_GATEWAYD_ROOT_PASSWORD=hunter2"},
		{args: gatewayd, env: "ETCD_ROOT_PASSWORD=hunter2", want: "use QUARTET_GATEWAYD_ROOT_PASSWORD"},
		{args: "backup run", env: kubernetes + " QUARTET_USER=root:hunter2 QUARTET_IMAGE=a QUARTET_MEMBER_ENGINE=pebble"},
		{args: "backup run", env: "QUARTET_BACKUP_ENCRYPT_TO=age1", want: "use --encrypt-to"},
		{args: "keys import absent", env: "QUARTET_ENDPOINT=127.0.0.1:1", want: "use --endpoints"},
		{args: "backup run --temp-dir=a --temp-dir=b", want: "--temp-dir is given more than once"},
		{args: "balancer --endpoints= --log-format=json --insecure-discovery", want: `"msg":"--insecure-discovery is ignored`},
	} {
		t.Run(test.args+test.env, func(t *testing.T) {
			t.Chdir(t.TempDir())
			for setting := range strings.FieldsSeq(test.env) {
				name, value, _ := strings.Cut(setting, "=")
				t.Setenv(name, value)
			}
			argv := strings.Fields("quartet " + test.args)
			if test.file != "" {
				argv = append(argv, "--config-file="+writeInput(t, test.file))
			}
			var out, warnings strings.Builder
			root := command()
			root.SetOut(&out)
			root.SetErr(&out)
			args := arguments(root, argv)
			root.SetArgs(args)
			examineArguments(root, args)
			err := root.Execute()
			if (err == nil) != strings.Contains(test.args, "--print-config") {
				t.Fatalf("the command returned %v", err)
			}
			for line := range strings.Lines(out.String()) {
				if warningLine.MatchString(line) {
					warnings.WriteString(line)
				}
			}
			if got := warnings.String(); (got == "") != (test.want == "") || !strings.Contains(got, test.want) || strings.Contains(got, "hunter2") {
				t.Errorf("the warnings are %q, want %q", got, test.want)
			}
		})
	}
}

// noteRepeatedFlags is examineArguments without the change of os.Args.
func noteRepeatedFlags(root *cobra.Command, args []string) {
	if cmd, rest, err := root.Find(args); err == nil {
		settings.NoteRepeatedFlags(cmd.Flags(), rest)
	}
}

func TestOnlyServersAcceptConflictingFlags(t *testing.T) {
	t.Setenv("ETCDCTL_ENDPOINTS", "")
	for line, refused := range map[string]string{
		"backup restore --from=dir --into=a:1 --prefix=/a/ --prefix=/b/":  "prefix",
		"backup restore --from=dir --prefix= --prefix=/a/":                "prefix",
		"snapshot restore file --data-dir a --data-dir b":                 "data-dir",
		"store verify --data-dir=a --data-dir=b --data-dir=a":             "data-dir",
		"member remove m1 --user=a:hush --user=b:hush":                    "user",
		"status -w json --write-out=table":                                "write-out",
		"status -w json --write-out=json --endpoints=a:1 --endpoints=b:1": "",
		"snapshot restore file --engine=badger --engine=pebble":           "",
		"up --members=1 --members=3":                                      "",
		"balancer --listen-addr=a:1 --listen-addr=b:1":                    "",
	} {
		_, err := runUpToItsWork(t, line)
		want := errCommandRan.Error()
		if refused != "" {
			want = "--" + refused + " is given more than once"
		}
		if err == nil || !strings.HasPrefix(err.Error(), want) || strings.Contains(err.Error(), "hush") {
			t.Errorf("%s: got %v, want %q", line, err, want)
		}
	}
}

func TestServersReadTheVariableForInitialKeys(t *testing.T) {
	general, specific := writeInput(t, "/a: b"), writeInput(t, "/c: d")
	t.Setenv("QUARTET_INITIAL_KEYS", general)
	t.Chdir(t.TempDir())
	for _, line := range []string{"member", "up", "gatewayd --consensus=c:1"} {
		args := strings.Fields(line + " --print-config")
		for _, want := range []string{general, specific} {
			out, err := executeForOutput(args)
			if err != nil || !strings.Contains(out, "initial-keys: "+want) {
				t.Errorf("%s does not use %s: %v\n%s", line, want, err, out)
			}
			t.Setenv("QUARTET_"+strings.ToUpper(args[0])+"_INITIAL_KEYS", specific)
		}
	}
}

func writeInput(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "input.yaml")
	err := os.WriteFile(path, []byte(text), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	return path
}
