package docs

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/testcache"
)

// goStandIn is a go command of the version $INSTALLED. Like the real one, it switches to the version that GOTOOLCHAIN names,
// or else to $SWITCHED in a workspace. It prints its version in place of any work.
const goStandIn = `#!/bin/sh
case $GOTOOLCHAIN in
go*) echo "$GOTOOLCHAIN" ;;
auto) [ -f go.work ] && [ "$SWITCHED" ] && echo "$SWITCHED" || echo "$INSTALLED" ;;
*) echo "$INSTALLED" ;;
esac
`

// goRelease is a patch release of Go.
type goRelease struct {
	language string // such as "1.26"
	patch    int
}

// plus returns the name of a later or an earlier patch release.
func (r goRelease) plus(patches int) string {
	return fmt.Sprintf("go%s.%d", r.language, r.patch+patches)
}

// readGoRelease returns the version that follows a prefix at the start of a line, in a file of the repository.
func readGoRelease(t *testing.T, file, prefix string) goRelease {
	t.Helper()
	testcache.Disable()
	text, err := os.ReadFile(filepath.Join(repository, file))
	if err != nil {
		t.Fatal(err)
	}
	match := regexp.MustCompile(`(?m)^` + prefix + `(1\.\d+)\.(\d+)$`).FindStringSubmatch(string(text))
	if match == nil {
		t.Fatalf("%s has no version after %q", file, prefix)
	}
	patch, err := strconv.Atoi(match[2])
	if err != nil {
		t.Fatal(err)
	}
	return goRelease{match[1], patch}
}

// TestMakeSelectsAGoThatCompiles runs the targets behind the README's two commands with several installed versions of Go.
func TestMakeSelectsAGoThatCompiles(t *testing.T) {
	programs := t.TempDir()
	if err := os.WriteFile(filepath.Join(programs, "go"), []byte(goStandIn), 0o700); err != nil {
		t.Fatal(err)
	}
	minimum := readGoRelease(t, "go.work", "go ")
	oldest := readGoRelease(t, "deploy/goenv.sh", "oldest_go=go").plus(0)
	newest := readGoRelease(t, "deploy/goenv.sh", "newest_go=go").plus(0)
	for _, c := range []struct{ installed, toolchain, want string }{
		{"go1.21.0", "auto", oldest},
		{"go1.25.12", "auto", oldest},
		{"go1.26rc1", "auto", oldest},
		{"go1.26.1 X:nodwarf5", "auto", oldest},
		{minimum.plus(-1), "auto", oldest},
		{minimum.plus(-1), "local", oldest}, // the default of the image golang
		{minimum.plus(0), "auto", minimum.plus(0)},
		{minimum.plus(0), "local", minimum.plus(0)},
		{"go1.26.30", "local", "go1.26.30"},
		{"go1.27.0", "auto", "go1.27.0"},
		{"go1.27.30", "auto", "go1.27.30"},
		{"go1.28rc1", "auto", newest},
		{"go1.28.0", "auto", newest},
		{"go1.28.2 X:nodwarf5", "local", newest},
		{"devel go1.29-0123abc", "auto", newest},
		{"go1.30.1", "auto", newest},
		{"go1.26.8", "go1.28.0", newest},
		{"go1.28.0", "go1.26.8", "go1.26.8"},
		{"go1.25.5", "go1.27.1", "go1.27.1"},
	} {
		env := append(os.Environ(), "PATH="+programs+":"+os.Getenv("PATH"), "INSTALLED="+c.installed, "GOTOOLCHAIN="+c.toolchain)
		if c.want == oldest {
			env = append(env, "SWITCHED="+minimum.plus(0))
		}
		for _, target := range []string{"build", "test"} {
			cmd := exec.CommandContext(t.Context(), "make", "--silent", "--no-print-directory", "-C", repository, target)
			cmd.Env = env
			cmd.Stderr = t.Output()
			out, err := cmd.Output()
			if got := strings.TrimSpace(string(out)); err != nil || got != c.want {
				t.Errorf("make %s with %s and GOTOOLCHAIN=%s used %q (%v), want %s", target, c.installed, c.toolchain, got, err, c.want)
			}
		}
	}
}

// TestReleaseCheckNeedsTheNewestPatchReleases runs the real go command with a module proxy in a directory.
func TestReleaseCheckNeedsTheNewestPatchReleases(t *testing.T) {
	oldest := readGoRelease(t, "deploy/goenv.sh", "oldest_go=go")
	newest := readGoRelease(t, "deploy/goenv.sh", "newest_go=go")
	for name, c := range map[string]struct {
		published []string
		failure   string
	}{
		"up to date":          {[]string{oldest.plus(0), newest.plus(0), "go1.99.0"}, ""},
		"patch of the oldest": {[]string{oldest.plus(0), oldest.plus(100), newest.plus(0)}, oldest.plus(100)},
		"patch of the newest": {[]string{oldest.plus(0), newest.plus(0), newest.plus(100)}, newest.plus(100)},
		"no list":             {nil, "no matching versions"},
	} {
		cmd := exec.CommandContext(t.Context(), filepath.Join(repository, ".ci/toolchains"))
		cmd.Env = append(os.Environ(), "GOPROXY=file://"+toolchainProxy(t, c.published))
		out, err := cmd.CombinedOutput()
		if (err != nil) != (c.failure != "") || !strings.Contains(string(out), c.failure) {
			t.Errorf("%s: got %v, want the failure %q:\n%s", name, err, c.failure, out)
		}
	}
}

// toolchainProxy returns the directory of a module proxy that lists the given releases of Go.
func toolchainProxy(t *testing.T, releases []string) string {
	t.Helper()
	proxy := t.TempDir()
	dir := filepath.Join(proxy, "golang.org/toolchain/@v")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	var list strings.Builder
	for _, release := range releases {
		version := "v0.0.1-" + release + ".linux-amd64"
		fmt.Fprintln(&list, version)
		err := os.WriteFile(filepath.Join(dir, version+".info"), fmt.Appendf(nil, `{"Version":%q}`, version), 0o600)
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "list"), []byte(list.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	return proxy
}
