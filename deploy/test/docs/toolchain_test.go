package docs

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/testcache"
)

// goStandIn is a go command of the version $INSTALLED. Like the real one, it switches to the version that GOTOOLCHAIN names.
// It prints that version in place of any work.
const goStandIn = `#!/bin/sh
case $GOTOOLCHAIN in
go*) echo "$GOTOOLCHAIN" ;;
*) echo "$INSTALLED" ;;
esac
`

// TestMakeSelectsAGoThatCompiles runs the targets behind the README's two commands with several installed versions of Go.
func TestMakeSelectsAGoThatCompiles(t *testing.T) {
	testcache.Disable()
	programs := t.TempDir()
	if err := os.WriteFile(filepath.Join(programs, "go"), []byte(goStandIn), 0o700); err != nil {
		t.Fatal(err)
	}
	const newest = "go1.27.3"
	for _, c := range []struct{ installed, toolchain, want string }{
		{"go1.26.8", "auto", "go1.26.8"},
		{"go1.26.30", "local", "go1.26.30"},
		{"go1.27.9", "auto", "go1.27.9"},
		{"go1.28rc1", "auto", newest},
		{"go1.28.0", "auto", newest},
		{"go1.28.2 X:nodwarf5", "local", newest},
		{"devel go1.29-0123abc", "auto", newest},
		{"go1.30.1", "auto", newest},
		{"go1.26.8", "go1.28.0", newest},
		{"go1.28.0", "go1.26.8", "go1.26.8"},
	} {
		for _, target := range []string{"build", "test"} {
			cmd := exec.CommandContext(t.Context(), "make", "--silent", "--no-print-directory", "-C", repository, target)
			cmd.Env = append(os.Environ(), "PATH="+programs+":"+os.Getenv("PATH"), "INSTALLED="+c.installed, "GOTOOLCHAIN="+c.toolchain)
			cmd.Stderr = t.Output()
			out, err := cmd.Output()
			if got := strings.TrimSpace(string(out)); err != nil || got != c.want {
				t.Errorf("make %s with %s and GOTOOLCHAIN=%s used %q (%v), want %s", target, c.installed, c.toolchain, got, err, c.want)
			}
		}
	}
}
