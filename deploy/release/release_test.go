// Package release tests the scripts that make a release. The tests release the last commit in temporary clones.
// That takes minutes, so they are in a group:
//
//	QUARTET_TESTS=install go test ./deploy/release -timeout 60m
package release

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/testcache"
	"github.com/quartet-kv/quartet/services/lib/version"
)

// waitTimeout limits the start of a server, and each request.
const waitTimeout = 2 * time.Minute

func TestChangelogBeginsWithThisRelease(t *testing.T) {
	testcache.Disable()
	_, sections, _ := strings.Cut(string(read(t, "../../CHANGELOG.md")), "\n## ")
	want := version.Release
	if strings.HasSuffix(want, "-dev") {
		want = "Unreleased"
	}
	if got := strings.TrimSuffix(strings.Fields(sections)[0], ","); got != want {
		t.Errorf("the changelog begins with %s, want %s", got, want)
	}
}

// clone returns a new clone of the last commit, in which a test can commit and tag.
func clone(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	run(t, "git", "clone", "--quiet", "--no-tags", "../..", dir)
	for key, value := range map[string]string{
		"user.name": "Test", "user.email": "test@example.com", "commit.gpgSign": "false", "tag.gpgSign": "false",
	} {
		run(t, "git", "-C", dir, "config", key, value)
	}
	return dir
}

// start starts a server. The returned function stops it with SIGTERM, and fails unless it exits with status 0.
// The server's output is logged if the test fails.
func start(t *testing.T, env []string, argv ...string) (stop func() error) {
	t.Helper()
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Env = env
	cmd.Dir = t.TempDir()
	child, err := harness.Spawn(cmd, filepath.Join(t.TempDir(), "output"))
	must(t, err)
	t.Cleanup(func() {
		child.Kill()
		if t.Failed() {
			t.Logf("%v:\n%s", argv, child.Output())
		}
	})
	return func() error { return errors.Join(child.Signal(syscall.SIGTERM), child.Wait(t.Context())) }
}

func run(t *testing.T, argv ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), argv[0], argv[1:]...).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", argv, err, out)
	}
	return string(out)
}

func read(t *testing.T, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	must(t, err)
	return content
}

func contains(t *testing.T, text, want string) {
	t.Helper()
	if !strings.Contains(text, want) {
		t.Errorf("want %q in:\n%s", want, text)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
