package cli

import (
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/quartet-kv/quartet/deploy/internal/envcheck"
	"github.com/quartet-kv/quartet/deploy/internal/testcache"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

// composeFiles has each Compose file under the prefix of its services.
var composeFiles = map[string]string{"": "../../docker-compose.yml", "quartet-": "../docker/include.yml"}

type composeService struct {
	Command, Entrypoint, Volumes []string
	Environment                  map[string]string
	MemLimit                     string `yaml:"mem_limit"`
	statusFile, keysFile         string // replace the paths in the container
}

func readComposeText(t *testing.T, path string) string {
	testcache.Disable()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func readComposeFile(t *testing.T, path string) map[string]composeService {
	var file struct{ Services map[string]composeService }
	err := yaml.Unmarshal([]byte(readComposeText(t, path)), &file)
	if err != nil || len(file.Services) == 0 {
		t.Fatalf("%s has no services: %v", path, err)
	}
	return file.Services
}

// enter sets the service's environment as Compose does for a file of plain lines, and returns the service's command.
func (s composeService) enter(t *testing.T, file string) (args []string) {
	expand := func(expression string) string {
		name, value, _ := strings.Cut(expression, ":-")
		for _, m := range regexp.MustCompile(`(?m)^`+name+`=(.*)`).FindAllStringSubmatch(file, -1) {
			value = m[1]
		}
		return value
	}
	for name, value := range s.Environment {
		t.Setenv(name, strings.Replace(os.Expand(value, expand), "/tmp/initial-keys", s.keysFile, 1))
	}
	for _, arg := range s.Command {
		args = append(args, os.Expand(arg, expand))
	}
	return args
}

// check runs the service on a directory with these files. The output includes the error.
func (s composeService) check(t *testing.T, files map[string]string) (output string, passed bool) {
	dir := t.TempDir()
	for name, text := range files {
		err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600)
		if err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("QUARTET_TESTS", "")
	output, err := executeForOutput(append(s.enter(t, files[".env"]), "--uid=0", "--dirs="+dir, "--backup-dir="+dir, "--status-file="+s.statusFile, "--keys-file="+s.keysFile))
	return fmt.Sprint(output, err), err == nil
}

func executeForOutput(args []string) (string, error) {
	var out strings.Builder
	root := command()
	root.SetOut(&out)
	root.SetErr(&out)
	root.SetArgs(args)
	err := root.Execute()
	return out.String(), err
}

func TestCheckEnvKnowsTheVariablesOfCompose(t *testing.T) {
	text := readComposeText(t, composeFiles[""])
	mistakes := regexp.MustCompile(`(?s)common mistakes.*?volumes`)
	used := map[string]bool{}
	for _, m := range regexp.MustCompile(`\$\{(QUARTET_\w+)`).FindAllStringSubmatch(mistakes.ReplaceAllString(text, ""), -1) {
		used[m[1]] = true
	}
	check := readComposeFile(t, composeFiles[""])["check"]
	for _, p := range envcheck.Protections[1:] {
		if !used[p.Variable] || check.Environment[p.Variable] != "${"+p.Variable+":-}" {
			t.Errorf("the service check does not get %s", p.Variable)
		}
		delete(used, p.Variable)
	}
	got := slices.Sorted(slices.Values(envcheck.OtherVariables))
	want := slices.Sorted(maps.Keys(used))
	if !slices.Equal(got, want) {
		t.Errorf("otherVariables is\n%s, want\n%s", got, want)
	}
}

func TestCheckEnvRecognizesEachTLSFlag(t *testing.T) {
	var flags pflag.FlagSet
	new(gatewayd.TLS).AddFlags(&flags)
	flags.VisitAll(func(f *pflag.Flag) {
		_, found := envcheck.FindProtection(settings.VariableName("ETCD_", f.Name), false)
		if !found && f.Name != "self-signed-cert-validity" {
			t.Errorf("protections lacks --%s", f.Name)
		}
	})
}

// TestProtectionsReachEachProfile asks each server of both Compose files for its configuration.
func TestProtectionsReachEachProfile(t *testing.T) {
	skipIfShort(t)
	dir := t.TempDir()
	err := makeCerts(io.Discard, dir, []string{"localhost"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	values := map[string]string{
		"cert-file": dir + "/server.crt", "key-file": dir + "/server.key", "trusted-ca-file": dir + "/ca.crt", "client-crl-file": dir + "/crl",
		"client-cert-auth": "true", "client-cert-allowed-cn": "shop", "client-cert-allowed-hostname": "shop.example",
		"tls-min-version": "TLS1.3", "audit-log-file": "-", "root-password": "hunter2",
		"cors": "https://app.example", "host-whitelist": "db.example",
	}
	for prefix, path := range composeFiles {
		services := readComposeFile(t, path)
		for _, p := range envcheck.Protections[1:] {
			flag := strings.ToLower(strings.ReplaceAll(envcheck.NamePrefix.ReplaceAllString(p.Variable, ""), "_", "-"))
			for _, server := range []string{"gatewayd", "single", "member-1", "member-2", "member-3"} {
				t.Run(prefix+server+"/"+flag, func(t *testing.T) {
					switch {
					case values[flag] != "":
						services[prefix+server].requireSetting(t, p.Variable, flag, values[flag])
					case server == "gatewayd":
						if !strings.Contains(fmt.Sprint(services[prefix+"backup"]), "${"+p.Variable) {
							t.Error("the variable has no test value, and the backup does not use it")
						}
					default:
						out, passed := services[prefix+"check-members"].check(t, map[string]string{".env": p.Variable + "=x"})
						if passed || !strings.Contains(out, p.Variable+" asks for a backup") {
							t.Errorf("the check printed %s", out)
						}
					}
				})
			}
		}
	}
}

func (s composeService) requireSetting(t *testing.T, variable, flag, value string) {
	args := slices.DeleteFunc(s.enter(t, variable+"="+value), func(arg string) bool { return strings.Contains(arg, "peer") || strings.Contains(arg, "initial") })
	if slices.Contains(s.Entrypoint, "compose-member") {
		t.Setenv("ETCD_LISTEN_METRICS_URLS", "")
		t.Setenv(settings.VariableName("ETCD_", flag), "") // restores the variable afterwards
		err := adaptComposeMember(args)
		if err != nil || strings.Contains(fmt.Sprint(args), "http://") == (flag == "cert-file") {
			t.Errorf("the arguments are %s: %v", args, err)
		}
	}
	if flag == "root-password" { // it is not a flag
		if os.Getenv(settings.VariableName("QUARTET_"+args[0]+"_", flag)) != value {
			t.Error("the server does not get the password")
		}
		return
	}
	out, _ := executeForOutput(append(args, "--print-config")) // it also prints an incomplete configuration
	if !regexp.MustCompile(`(?m)^\s*(client-cert-)?` + strings.TrimPrefix(flag, "client-cert-") + `:\W+` + regexp.QuoteMeta(value)).MatchString(out) {
		t.Errorf("the configuration is\n%s", out)
	}
}

func TestCheckEnvNamesTheRightVariable(t *testing.T) {
	skipIfShort(t)
	check := readComposeFile(t, composeFiles[""])["check"]
	for _, p := range envcheck.Protections[1:] {
		v := p.Variable
		stem := envcheck.NamePrefix.ReplaceAllString(p.Variable, "")
		names := slices.DeleteFunc([]string{
			"ETCD_" + stem, "QUARTET_" + stem, "QUARTET_MEMBER_" + stem, "QUARTET_GATEWAY_" + stem, "QUARTET_GATEWAYD_" + stem,
			strings.ToLower(v), strings.ReplaceAll(v, "_", "-"), v[1:], v[:len(v)-1], v + "S", strings.Replace(v, "AR", "RA", 1),
		}, func(name string) bool { return name == v })
		out, passed := check.check(t, map[string]string{".env": strings.Join(names, "=hunter2\n") + "=hunter2"})
		for _, name := range names {
			if passed || !strings.Contains(out, name+" has no effect: set "+v+"\n") || strings.Contains(out, "hunter2") {
				t.Errorf("for %s, the check printed %s", name, out)
			}
		}
	}
}

func TestCheckEnvFile(t *testing.T) {
	skipIfShort(t)
	const password = "set QUARTET_ROOT_PASSWORD"
	const skipped = "QUARTET_ROOT_PASSWORD: Compose did not pass"
	check := readComposeFile(t, composeFiles[""])["check"]
	for _, test := range []struct{ env, override, refusal, warning string }{
		{env: "QUARTET_ROOT_PASWORD=hunter2", refusal: password},
		{env: "\ufeffQUARTET_ROOT_PASWORD=hunter2\r\n", refusal: password},
		{env: "A=\n  export QUARTET_ROOT_PASWORD = 'hunter2' # note", refusal: password},
		{env: "QUARTET_ROOT_PASWORD=#hunter2", refusal: password},
		{env: "QUARTET_ROOT_PASSWORD_FILE=/run/secrets/root", refusal: password},
		{env: "QUARTET_ROOT_PASWD=hunter2", refusal: password},
		{env: "QUARTET_PASWORD=hunter2", refusal: password},
		{env: "QUARTET_ROOT_SECRET=hunter2", refusal: password},
		{env: "ETCD_ROOT_PWD=hunter2", refusal: password},
		{env: "ETCD_AUTH_ENABLED=true", refusal: password},
		{env: "ETCD_ROOT_PASSWORD=hunter2", override: "ETCDCTL_USER: root:${ETCD_ROOT_PASSWORD}", refusal: password},
		{env: "ETCD_ROOT_PASSWORD=hunter2", override: "QUARTET_GATEWAYD_ROOT_PASSWORD: ${ETCD_ROOT_PASSWORD}"},
		{env: "QUARTET_GATEWAYD_ROOT_PASSWORD=hunter2", override: "PASSWORD: ${QUARTET_GATEWAYD_ROOT_PASSWORD:-}", refusal: password},
		{env: "QUARTET_GATEWAYD_CLIENT_CERT_ALLOWED_NAMES=a", refusal: "ALLOWED_CN"},
		{env: "QUARTET_GATEWAYD_TLS_VERSION=TLS1.3", refusal: "TLS_MIN_VERSION"},
		{env: "QUARTET_CLIENT_CERT_FILE=a", refusal: "TRUSTED_CA_FILE"},
		{env: "QUARTET_GATEWAYD_CLIENT_CRL_FILE=absent", refusal: "every client would be rejected"},
		{env: " QUARTET_ROOT_PASSWORD=${UNSET:-}\nPW=QUARTET_hunter2=="},
		{env: "QUARTET_ENABLE_AUTH=yes", refusal: password},
		{env: "QUARTET_ROOT_PASSWORD: hunter2", refusal: skipped},
		{env: "QUARTET_ROOT_PASSWORD hunter2", refusal: skipped},
		{env: "DB_NAME=shopQUARTET_ROOT_PASSWORD=hunter2", refusal: skipped},
		{env: "QUARTET_ENV_FILE=missing", warning: "not checked"},
		{env: "QUARTET_TLS=true", refusal: "set QUARTET_GATEWAYD_CERT_FILE"},
		{env: "QUARTET_GATEWAYD_CLIENT_CERT_AUTH=true", refusal: "set QUARTET_GATEWAYD_TRUSTED_CA_FILE"},
		{env: "QUARTET_GATEWAYD_TRUSTED_CA_FILE=ca.crt", refusal: "set QUARTET_TLS_CLIENT_CERT"},
		{env: "QUARTET_BACKUP_ENCRYPT_TO=age1", refusal: "override file"},
		{env: "ETCD_PEER_CLIENT_CERT_AUTH=true", refusal: "override file"},
		{env: "QUARTET_GATEWAYD_AUTH_TOKEN=jwt", override: "# ${QUARTET_GATEWAYD_AUTH_TOKEN}", refusal: "override file"},
		{env: "COMPOSE_PROFILES=single,backup", refusal: "only the default cluster"},
		{env: "QUARTET_ENGINE=Memory", refusal: "QUARTET_ENGINE=memory"},
		{env: "QUARTET_ENGINE_2= MEMORY ", refusal: "QUARTET_ENGINE_2=memory"},
		{env: "QUARTET_ENGINE=Pebble\nQUARTET_LOG_LEVEL=WARN\nQUARTET_CONSOLE_WRITES=Yes\nQUARTET_GATEWAYD_CLIENT_CERT_AUTH=Off"},
		{env: "QUARTET_GATEWAYD_CLIENT_CERT_AUTH=ON", refusal: "set QUARTET_GATEWAYD_TRUSTED_CA_FILE"},
		{env: "QUARTET_GATEWAYD_CLIENT_CERT_AUTH=Enabled", refusal: "must be true or false"},
		{env: "QUARTET_ROOT_PASSWORD: No", refusal: skipped},
		{env: "COMPOSE_PROFILES=Backup", warning: "profile backup"},
		{env: "QUARTET_GATEWAYS=0", refusal: "QUARTET_GATEWAYS"},
		{env: "QUARTET_GATEWAYS=two", refusal: "QUARTET_GATEWAYS"},
		{env: "QUARTET_GATEWAYD_CLIENT_CRL_FILE=none", refusal: "every client would be rejected"},
		{env: "QUARTET_TLS_CA=off", refusal: "QUARTET_TLS_CA"},
		{env: "QUARTET_GATEWAYD_CACHE_BYTES=much", refusal: "QUARTET_GATEWAYD_CACHE_BYTES"},
		{env: "QUARTET_GATEWAYD_CACHE_BYTES=1GiB"},
		{env: "QUARTET_GATEWAYD_CACHE_BYTES=1025MiB", refusal: "at most 1GiB"},
		{env: "QUARTET_GATEWAYD_CACHE_BYTES=4GiB\nQUARTET_CHECK_IGNORE=QUARTET_GATEWAYD_CACHE_BYTES"},
		{env: "QUARTET_GATEWAYD_MAX_STALENESS=1h\nQUARTET_GATEWAYD_CACHE_BYTES=0", refusal: "QUARTET_GATEWAYD_MAX_STALENESS"},
		{env: "QUARTET_GATEWAYS=2\nQUARTET_GATEWAYD_MAX_STALENESS=1h\nQUARTET_GATEWAYD_CACHE_BYTES=64MiB\nQUARTET_GATEWAYD_CACHE_PREFIXES=/a/,/b/"},
		{env: "QUARTET_GATEWAYD_CACHE_PREFIXES=/a/, /b/", warning: "space"},
		{env: "QUARTET_ELECTION_TIMEOUT=250", refusal: "QUARTET_HEARTBEAT_INTERVAL"},
		{env: "QUARTET_ELECTION_TIMEOUT=250\nQUARTET_HEARTBEAT_INTERVAL=25ms\nQUARTET_CHECKPOINT_INTERVAL=5s"},
		{env: "QUARTET_CHECKPOINT_INTERVAL=soon", refusal: "QUARTET_CHECKPOINT_INTERVAL"},
		{env: "COMPOSE_FILE=docker-compose.yml:deploy/docker/five-members.yml", refusal: "append :compose.override.yaml"},
		{env: "COMPOSE_FILE=docker-compose.yml:deploy/docker/five-members.yml:compose.override.yaml"},
		{env: "COMPOSE_FILE=docker-compose.yml:mine.yml"},
		{env: "QUARTET_GATEWAY=3", warning: "QUARTET_GATEWAY is not used"},
		{env: "QUARTET_USER=app:hunter2\nQUARTET_CERT=app.crt\nQUARTET_KEY_PREFIX=/app", warning: "QUARTET_CERT"},
		{env: "QUARTET_ROOT_PASSWORD=hunter2\nETCD_ROOT_PASSWORD=hunter2", warning: "ETCD_ROOT_PASSWORD"},
		{env: "ETCD_CLIENT_CERT_AUTH=false", warning: "ETCD_CLIENT_CERT_AUTH"},
		{env: "QUARTET_BIND=0.0.0.0", warning: password},
		{env: "QUARTET_BACKUP_DIR=/srv", warning: "profile backup"},
		{env: "QUARTET_BACKUP_DIR=/srv\nCOMPOSE_PROFILES=backup"},
		{env: "QUARTET_BIND=[::1]"},
		{env: "QUARTET_BIND=0.0.0.0\nQUARTET_ROOT_PASSWORD=hunter2"},
		{env: "QUARTET_ROOT_PASSWORD=hunter2\nQUARTET_ROOT_PASSWORD=\n# QUARTET_TLS=1\nQUARTET_GATEWAYD_CLIENT_CERT_AUTH=false"},
		{env: "ETCD_ENDPOINTS=a\nETCD_PASSWORD=a\nETCD_CA_FILE=a\nETCD_CERT=a\nETCDCTL_KEY=a\nDB_PASSWORD=a\nMYSQL_ROOT_PASSWORD=a\nCERT_FILE=a\nX=1"},
		{env: "NOTE=\"first\nQUARTET_hunter2=x\"\n"},
		{env: "QUARTET_GATEWAYD_AUTH_TOKEN=jwt", override: "a: ${QUARTET_GATEWAYD_AUTH_TOKEN}"},
		{env: "ETCD_CERT_FILE=a\nCOMPOSE_PROFILES=single,backup\nQUARTET_CHECK_IGNORE=ETCD_CERT_FILE, COMPOSE_PROFILES"},
	} {
		out, passed := check.check(t, map[string]string{".env": test.env, "compose.override.yaml": test.override})
		if passed != (test.refusal == "") || strings.Contains(out, "warning") != (test.warning != "") ||
			!strings.Contains(out, test.refusal+test.warning) || strings.Contains(out, "hunter2") {
			t.Errorf("for %+q, the check printed %s", test, out)
		}
	}
}

func TestCheckKnowsTheMemoryOfTheGateways(t *testing.T) {
	got := readComposeFile(t, composeFiles[""])["gatewayd"].MemLimit
	want := fmt.Sprint(envcheck.ComposeMemoryLimit/3*4>>30, "g")
	if got != want {
		t.Errorf("mem_limit is %q, but the check assumes %q", got, want)
	}
}

func TestCheckOfMembersAcceptsThePasswordAndTheKeys(t *testing.T) {
	check := readComposeFile(t, composeFiles[""])["check-members"]
	out, passed := check.check(t, map[string]string{".env": "QUARTET_ROOT_PASSWORD=hunter2\nQUARTET_INITIAL_KEYS=keys.yaml"})
	if !passed || strings.Contains(out, "warning") {
		t.Errorf("the check printed %s", out)
	}
}

// Compose fills the variables of an included file from the clone's .env, so the check receives the ignored line too.
func TestCheckEnvNamesTheFilesThatAnIncludeIgnores(t *testing.T) {
	skipIfShort(t)
	const fiveMembers = "COMPOSE_FILE=docker-compose.yml:deploy/docker/five-members.yml"
	for _, test := range []struct{ clone, application, warning string }{
		{fiveMembers, fiveMembers, "always has three members; delete that line"},
		{"COMPOSE_FILE=docker-compose.yml:other.yml", "", "ignores COMPOSE_FILE"},
		{fiveMembers, "QUARTET_CHECK_IGNORE=COMPOSE_FILE", ""},
		{"", "COMPOSE_FILE=compose.yaml", ""},
	} {
		clone := t.TempDir()
		err := os.WriteFile(filepath.Join(clone, ".env"), []byte(test.clone), 0o600)
		if err != nil {
			t.Fatal(err)
		}
		check := readComposeFile(t, composeFiles["quartet-"])["quartet-check"]
		check.Command[slices.Index(check.Command, "--dirs=/clone")] = "--dirs=" + clone
		out, passed := check.check(t, map[string]string{".env": test.application, "compose.override.yaml": "services: {}"})
		if !passed || !strings.Contains(out, test.warning) || strings.Contains(out, "warning") != (test.warning != "") {
			t.Errorf("%+v: the check printed %s", test, out)
		}
	}
}

func TestCheckEnvOfAnInclude(t *testing.T) {
	clone := t.TempDir()
	err := os.WriteFile(filepath.Join(clone, ".env"), []byte("QUARTET_ROOT_PASSWORD=hunter2\nCOMPOSE_PROFILES=quartet-backup"), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	check := readComposeFile(t, composeFiles["quartet-"])["quartet-check"]
	check.Command[slices.Index(check.Command, "--dirs=/clone")] = "--dirs=" + clone
	out, passed := check.check(t, map[string]string{".env": "QUARTET_ROOT_PASSWORD="})
	if passed || !strings.Contains(out, "Compose did not pass") || !strings.Contains(out, "ignores COMPOSE_PROFILES") {
		t.Errorf("the check printed %s", out)
	}
}

func TestCheckEnvRecordsThatABackupIsExpected(t *testing.T) {
	skipIfShort(t)
	clone := t.TempDir()
	check := readComposeFile(t, composeFiles["quartet-"])["quartet-check"]
	check.Command[slices.Index(check.Command, "--dirs=/clone")] = "--dirs=" + clone
	for _, step := range []struct {
		clone, application, status string
		expected                   bool
	}{
		{},
		{clone: "COMPOSE_PROFILES=backup", application: "COMPOSE_PROFILES=web", expected: true},
		{clone: "COMPOSE_PROFILES=observability"},
		{application: "COMPOSE_PROFILES=quartet-backup", expected: true},
		{clone: "COMPOSE_PROFILES=backup", application: "COMPOSE_PROFILES=backup\nQUARTET_CHECK_IGNORE=COMPOSE_PROFILES"},
		{application: "QUARTET_BACKUP_DIR=/srv", expected: true},
		{application: "QUARTET_BACKUP_DIR=/srv", status: "1 31", expected: true},
		{status: "1 31", expected: true},
	} {
		check.statusFile = filepath.Join(t.TempDir(), "status")
		err := os.WriteFile(filepath.Join(clone, ".env"), []byte(step.clone), 0o600)
		if err == nil && step.status != "" {
			err = os.WriteFile(check.statusFile, []byte(step.status), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		out, passed := check.check(t, map[string]string{".env": step.application})
		status, err := os.ReadFile(check.statusFile)
		if !passed || (err == nil) != step.expected || string(status) != step.status {
			t.Errorf("after %+v, the status is %q, %v; the check printed %s", step, status, err, out)
		}
	}
}
