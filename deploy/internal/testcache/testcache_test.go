package testcache

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

func TestOnlyADisabledPackageRunsAgain(t *testing.T) {
	if testing.Short() {
		t.Skip("the test links four programs")
	}
	Disable()
	// A flag such as -count=1 would turn the cache off for both cases.
	t.Setenv("GOFLAGS", strings.ReplaceAll(os.Getenv("GOFLAGS"), "-count=1", ""))
	t.Setenv("GOTMPDIR", t.TempDir())
	for _, disable := range []bool{false, true} {
		t.Setenv("DISABLE", fmt.Sprint(disable))
		runProbe(t, "-work=true") // the test binary stays on the disk
		second := runProbe(t, "-work=false")
		if strings.Contains(second, "(cached)") == disable {
			t.Errorf("with disable=%t, the second run printed: %s", disable, second)
		}
	}
}

func runProbe(t *testing.T, flag string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "go", "test", "-vet=off", flag, "./testdata/probe").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return string(out)
}
