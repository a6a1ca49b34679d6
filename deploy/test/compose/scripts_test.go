package compose

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/testcache"
)

// runSteps runs a script after the steps of apply.sh. The script replaces the functions that need Docker.
func runSteps(t *testing.T, script string, args ...string) (string, error) {
	testcache.Disable()
	script = `set -euo pipefail; project=p prefix= program=(docker compose)
for part in project release networks members resize; do . "../../docker/$part.sh"; done
` + script
	out, err := exec.CommandContext(t.Context(), "bash", append([]string{"-c", script, "bash"}, args...)...).CombinedOutput()
	return string(out), err
}

// fakeContainers has a container for each argument, which has the form SERVICE:STATE:RELEASE. The release is also the image.
const fakeContainers = `all=$*
docker() {
  case $1 in
  ps) echo "$all" ;;
  inspect) for id in $all; do echo "${id##*:} $id ${id%%:*}"; done ;;
  exec) [[ $2 == *:running:* ]] && printf 'etcd Version: 3.7.0\nQuartet Version: %s\n' "${2##*:}" ;;
  run) [[ ${*: -2:1} != broken ]] && printf 'etcd Version: 3.7.0\nQuartet Version: %s\n' "${@: -2:1}" ;;
  esac
}
`

func TestScriptsRefuseOldReleases(t *testing.T) {
	for _, c := range []struct{ containers, refusal string }{
		{"", ""},
		{"stored-1:running:0.10.0 gatewayd:running:0.11.0-dev single:running:1.0.0", ""},
		{"quartet:running:0.7.0 my-gatewayd:running:0.1.0 stored-1:running:0.10.0", ""},
		{"stored-1:restarting:broken stored-2:running:0.10.0", ""},
		{"quartet:running:0.8.0 gatewayd:running:0.10.0 consensusd-4:running:0.9.0", "consensusd-4 runs Quartet 0.9.0."},
		{"member-1:restarting:broken member-2:paused:0.2.0-dev", "member-2 runs Quartet 0.2.0-dev."},
		{"gatewayd:running:0.10.0-dev", "gatewayd runs Quartet 0.10.0-dev."},
	} {
		out, err := runSteps(t, fakeContainers+"require_recent_release", c.containers)
		if (err != nil) != (c.refusal != "") || !strings.Contains(out, c.refusal) {
			t.Errorf("with %q, want the refusal %q, got %v:\n%s", c.containers, c.refusal, err, out)
		}
	}
}

// Another cluster of the project would start empty, and look like a loss of data.
func TestScriptsAdviseToStartTheSameCluster(t *testing.T) {
	for service, want := range map[string]string{
		"stored-1": "make compose\n", "member-2": "make compose ARGS='member-1 member-2 member-3'\n", "single": "make compose ARGS=single\n",
	} {
		out, _ := runSteps(t, fakeContainers+"require_recent_release", service+":running:0.6.0")
		if strings.Count(out, want) != 2 {
			t.Errorf("for %s, both ways to upgrade must name %q:\n%s", service, want, out)
		}
	}
	out, _ := runSteps(t, fakeContainers+"prefix=quartet-; require_recent_release", "quartet-stored-1:running:0.6.0")
	if !strings.Contains(out, "apply.sh") || strings.Contains(out, "make compose") {
		t.Errorf("an included cluster must not get the command of the clone's own cluster:\n%s", out)
	}
}

func TestScriptsRefuseAnOldImage(t *testing.T) {
	for image, refused := range map[string]bool{"0.6.0-dev": true, "0.9.0": true, "0.10.0-dev": false, "1.0.0": false, "broken": false} {
		out, err := runSteps(t, fakeContainers+`require_current_image "$1"`, image)
		if (err != nil) != refused || strings.Contains(out, "build.sh "+image) != refused {
			t.Errorf("with the image %s, got %v:\n%s", image, err, out)
		}
	}
}

// fakeShrink shrinks a project to three members, while the volumes of m4 to m6 exist. Its arguments are the output and the
// exit status of the member list. The response to each removal is lost.
const fakeShrink = `list=$1 list_status=$2 numbers=$'1\n2\n3' config=$'  consensusd-1:\n  consensusd-2:\n  consensusd-3:'
exec 3>&1
ask() {
  case $2 in
  list) echo "$list"; return "$list_status" ;;
  remove) echo "remove $3" >&3; return "$exit_not_a_member" ;;
  esac
}
volumes() { printf 'consensus-%s volume\n' 1 4 5 6; }
set_aside() { echo "set aside $1"; }
give_up() { fail "$1"; }
WAIT_SECONDS=0
resize`

func TestScriptsShrinkByTheRecords(t *testing.T) {
	const records = "WARNING: 6 is a message\na1 1 voter standard\na4 4 voter standard\na5 5 voter custom\na0 0 voter custom"
	for _, c := range []struct{ list, status, want string }{
		{records, "0", "Removing m4 from the cluster. Its volumes stay.\nremove a4\nset aside 4\nset aside 6\n"},
		{"the login was refused", "3", ""},
		{"no response", "1", "the cluster lists its members\n"},
	} {
		out, err := runSteps(t, fakeShrink, c.list, c.status)
		if out != c.want || (err != nil) != (c.status == "1") {
			t.Errorf("after %q, got %v:\n%s", c.list, err, out)
		}
	}
}

// fakeImages has a container of each age, and one with old settings. The name of their image belongs to the image "new".
// The arguments are the name that "ps" shows for the old container's image, and the prefix of the IDs of "inspect".
const fakeImages = `shown=$1 algorithm=$2 hashes='stored-1 a stored-2 b stored-3 c' new_image=quartet:latest new_image_id=sha256:new
docker() {
  case $1 in
  ps) printf '%s\n' "old stored-1 running a $shown" 'new stored-2 running b quartet:latest' 'new-3 stored-3 exited z quartet:latest' ;;
  inspect) echo "$algorithm${*: -1}" ;;
  image) [[ ${*: -1} == quartet:latest ]] && echo sha256:new ;;
  esac
}
echo $(changed stored-{1,2,3}) / $(outdated stored-{1,2}) / $(running stored-{1,2,3})`

func TestScriptsFindOutdatedContainers(t *testing.T) {
	for name, args := range map[string][]string{
		"Docker":                        {"sha256:old", "sha256:"},
		"Podman":                        {"quartet:latest", "sha256:"},
		"Podman with a bare ID":         {"quartet:latest", ""},
		"an image that has lost a name": {"quartet:deleted", "sha256:"},
	} {
		out, err := runSteps(t, fakeImages, args...)
		if err != nil || out != "stored-3 stored-1 / old / old new\n" {
			t.Errorf("%s: got %v:\n%s", name, err, out)
		}
	}
}

// fakeNetwork has one internal network with containers, whose daemon adds an MTU to each network. Its label lacks the key,
// as Compose 1.29 writes it for a custom name. The arguments are its configuration and the record of the previous run.
const fakeNetwork = `config=$'networks:\n  bus:'"$1"$'\n  peers:\n    driver: macvlan\nvolumes:'
docker() { if [[ $2 == ls ]]; then echo p_bus p_bus; else echo id; fi; }
actual_settings() {
  echo 'mtu: 1400'
  [[ $1 == id ]] || { [[ $1 == p_bus ]] && printf '%s\n' 'network name: p_bus' 'internal: true' 'subnet: 10.0.0.0/24'; }
}
earlier_networks=$2
network_changes || true`

func TestScriptsFindChangedNetworks(t *testing.T) {
	const internal = "\n    internal: true"
	for _, c := range []struct{ config, earlier, want string }{
		{internal, "", ""},
		{internal + "\n    x-note:\n      a: b\n    enable_ipv6: false", "", ""},
		{internal + "\n    name: p_bus\n    ipam:\n      config:\n      - subnet: '10.0.0.0/24'", "bus subnet: 10.0.0.0/24", ""},
		{internal + "\n    ipam:\n      config:\n        - subnet: 10.1.0.0/24", "", "lacks subnet: 10.1.0.0/24"},
		{internal, "bus subnet: 10.0.0.0/24", "still has subnet: 10.0.0.0/24"},
		{internal, "bus subnet: 10.1.0.0/24\npeers subnet: 10.0.0.0/24", ""},
		{internal + "\n    name: other", "bus network name: p_bus", "still has name: p_bus"},
		{"\n    name: p_bus\n    external: true", "", ""},
		{internal + "\n    labels:\n      name: a", "", "bus lacks name: a"},
		{internal + "\n    labels:\n      external: 'true'", "", "bus lacks external: true"},
		{" {}", "", "still has internal: true"},
	} {
		out, err := runSteps(t, fakeNetwork, c.config, c.earlier)
		if err != nil || !strings.Contains(out, c.want) || (out == "") != (c.want == "") {
			t.Errorf("with %q after %q, want %q, got %v:\n%s", c.config, c.earlier, c.want, err, out)
		}
	}
}

func TestScriptsOverrideVariablesOfCompose(t *testing.T) {
	t.Setenv("COMPOSE_PROGRESS", "quiet")
	t.Setenv("COMPOSE_ANSI", "always")
	out, err := runSteps(t, "printenv COMPOSE_PROGRESS COMPOSE_ANSI COMPOSE_STATUS_STDOUT COMPOSE_REMOVE_ORPHANS")
	if err != nil || out != "plain\nnever\nfalse\nfalse\n" {
		t.Errorf("got %v:\n%s", err, out)
	}
}

// fakeVersions runs a script with the given versions of Compose and of the daemon, and a client of version 28. It reports
// the first command that goes beyond these questions.
const fakeVersions = `export compose_version=$1 daemon_version=$2
exec 3>&1
docker-compose() { [[ $* == 'version --short' ]] && echo "$compose_version" || { echo continues >&3; exit 1; }; }
docker() {
  case $* in
  compose*) return 1 ;;
  ps) ;;
  version*Server*) [[ $daemon_version ]] && echo "$daemon_version" ;;
  version*) echo 28.2.2 ;;
  *) echo continues >&3; exit 1 ;;
  esac
}
export -f docker docker-compose
"../../docker/$3"`

func TestScriptsRefuseComposeThatCannotReplaceContainers(t *testing.T) {
	for _, c := range []struct {
		compose, daemon string
		refused         bool
	}{
		{"1.29.2", "26.0.0", true},
		{"1.29.2", "28.2.2-0ubuntu1~24.04.1", true},
		{"1.29.2", "25.0.5", false},
		{"1.29.2", "20.10.24+dfsg1", false},
		{"1.29.2", "5.4.2", false}, // Podman
		{"1.29.2", "dev", false},
		{"1.29.2", "", false},
		{"2.26.1-4", "26.1.5+dfsg1", false},
		{"v5.1.0", "29.0.0", false},
	} {
		for _, script := range []string{"up.sh", "apply.sh", "upgrade.sh"} {
			out, _ := runSteps(t, fakeVersions, c.compose, c.daemon, script) // the stand-ins fail sooner or later
			if strings.Contains(out, "docker-compose-v2") != c.refused || strings.Contains(out, "continues") == c.refused {
				t.Errorf("%s with %+v printed:\n%s", script, c, out)
			}
		}
	}
}
