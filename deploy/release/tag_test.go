package release

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/version"
)

// testRelease is newer than every real release.
const testRelease = "1.999.0"

func TestInstallLatest(t *testing.T) {
	tier.Install.Require(t)
	checkout := prepareRelease(t)
	state := func() string {
		return run(t, "git", "-C", checkout, "status", "--porcelain=2", "--branch", "--ignored")
	}
	before := state()
	run(t, checkout+"/deploy/release/tag.sh")
	if after := state(); after != before {
		t.Errorf("tag.sh changed the checkout from\n%s\nto\n%s", before, after)
	}

	u := newUser(t, checkout)
	program := u.install(t)
	contains(t, run(t, program, "--version"), "Quartet Version: "+testRelease)
	contains(t, run(t, "go", "version", "-m", program), repository+"/stored\tv"+testRelease+"\th1:")
	servesPutAndGet(t, program)

	// With tags, a module can get a single package.
	u.shell(t, outsideModule(t, checkout+"/deploy/embedded/example_test.go"),
		"go get "+repository+"/deploy/embedded@latest && go test -vet=off .")

	// The release commit works as a workspace, and each library works alone.
	run(t, "git", "-C", checkout, "checkout", "--quiet", "deploy/v"+testRelease)
	u.shell(t, checkout, `go list -deps work
		for file in */go.mod deploy/examples/*/go.mod; do GOWORK=off go list -C "${file%/*}" -deps ./...; done`)
}

func TestTagRefusesAnUnpreparedRelease(t *testing.T) {
	tier.Install.Require(t)
	for name, c := range map[string]struct{ script, want string }{
		"uncommitted change": {"echo >>README.md", "uncommitted changes"},
		"unreleased changes": {"sed -i '1i ## Unreleased' CHANGELOG.md && git commit -qam change", "CHANGELOG.md begins with"},
		"existing tag":       {"git tag stored/v" + testRelease, "exist already"},
		"untested commit":    {"git commit -q --allow-empty -m change", "has not passed .ci/release"},
		"foreign replace":    {"go mod edit -replace=example.com/a=../a proto/go.mod && git commit -qam change", "replaces a module"},
	} {
		t.Run(name, func(t *testing.T) {
			checkout := prepareRelease(t)
			run(t, "env", "--chdir", checkout, "sh", "-c", c.script)
			tags := run(t, "git", "-C", checkout, "tag")
			out, err := exec.CommandContext(t.Context(), checkout+"/deploy/release/tag.sh").CombinedOutput()
			if err == nil {
				t.Error("tag.sh succeeded")
			}
			contains(t, string(out), c.want)
			if after := run(t, "git", "-C", checkout, "tag"); after != tags {
				t.Errorf("tag.sh left tags:\n%s", after)
			}
		})
	}
}

// prepareRelease returns a clone in which a maintainer has committed the version testRelease.
// The clone has a record that this commit has passed the release check.
func prepareRelease(t *testing.T) (checkout string) {
	checkout = clone(t)
	source := checkout + "/services/lib/version/version.go"
	code := strings.Replace(string(read(t, source)), `Release = "`+version.Release, `Release = "`+testRelease, 1)
	must(t, os.WriteFile(source, []byte(code), 0o644))
	must(t, os.WriteFile(checkout+"/CHANGELOG.md", []byte("# Changelog\n\n## "+testRelease+"\n"), 0o644))
	run(t, "git", "-C", checkout, "commit", "--quiet", "--all", "--message", "release: "+testRelease)
	run(t, "env", "--chdir", checkout, "sh", "-c", `install -D /dev/null ".ci/records/$(git rev-parse HEAD)/passed"`)
	return checkout
}
