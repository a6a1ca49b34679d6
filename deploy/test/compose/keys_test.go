package compose

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestInitialKeys loads a private file into each profile, with auth and TLS, and then follows the guide to reset the keys.
// It also applies a changed file with the command that "make compose" names.
func TestInitialKeys(t *testing.T) {
	tier.Compose.Require(t)
	c := newComposed(t)
	c.run("deploy/docker/build.sh", c.image)
	c.copyClone()
	write := func(text string) { c.must(os.WriteFile(filepath.Join(c.dir, "keys.yaml"), []byte(text), 0o600)) }
	expect := func(service, want string) {
		t.Helper()
		c.waitHealthy(service)
		export := c.compose("exec", "-T", service, "quartet", "keys", "export")
		if got := regexp.MustCompile(`(?m)^#.*\n`).ReplaceAllString(export, ""); got != want {
			t.Errorf("%s has the keys %q, want %q", service, got, want)
		}
	}
	c.set("QUARTET_INITIAL_KEYS", "keys.yaml")
	c.set("QUARTET_ROOT_PASSWORD", "change-me")
	settings, _, _ := strings.Cut(c.blocks("Enable TLS")[0], "\n")
	c.shell(settings)
	write("/config/a: [b]\n")
	c.shell("! docker compose up --detach")
	c.requireRefusal("QUARTET_INITIAL_KEYS=keys.yaml: line 1", "check")

	const initial, edited = "/config/a: b\n/config/c: d\n", "/config/a: edited\n"
	write(initial)
	c.compose("up", "--detach")
	expect("quartet", initial)
	write(edited)
	c.shell("docker compose exec -T quartet quartet keys import - --prune /config/ < keys.yaml")
	write(initial)
	c.compose("kill")
	c.compose("up", "--detach")
	expect("quartet", edited)

	const extended = initial + "/config/e: f\n"
	write(extended)
	c.compose("up", "--detach") // its check must not use up the note
	command := regexp.MustCompile(`exec -T .* keys import .*`).FindString(c.shell("make compose"))
	if command == "" {
		t.Fatal("make compose has not reported the changed file")
	}
	c.compose(strings.Fields(command)...)
	expect("quartet", extended)
	write(initial)
	c.compose("stop")

	c.compose("up", "--detach", "single", "member-1", "member-2", "member-3")
	expect("single", initial)
	expect("member-1", initial)
}
