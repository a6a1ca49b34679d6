package stored_test

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/services/invariant"
	"github.com/quartet-kv/quartet/stored"
)

// servedDir names the directory to the child process of TestDataBeyondMemory.
const servedDir = "QUARTET_SERVED_DIR"

// TestDataBeyondMemory: a store needs a small part of its data in memory. It starts, answers
// and counts within what its profile says; what it maps of its files beside that is the kernel's
// to take back. With -full there are 10,000,000 keys.
func TestDataBeyondMemory(t *testing.T) {
	if testing.Short() || invariant.On {
		t.Skip("writes 100 MB")
	}
	s, mostMB, keyspaceMB := shape{300_000, 1}, 64, int64(1)
	if *full {
		s, mostMB, keyspaceMB = shape{10_000_000, 1}, 192, 32
	}
	cfg := config(stored.EngineBadger, os.Getenv(servedDir))
	cfg.KeyspaceBytes = keyspaceMB << 20
	if cfg.DataDir != "" {
		stop := watchMemory(t, mostMB)
		defer stop()
		s.measure(t, cfg)
		return
	}
	dir := t.TempDir()
	s.make(t, dir)
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestDataBeyondMemory$", "-test.v", fmt.Sprintf("-full=%t", *full))
	// Go's limit is soft and excludes the program's static data, so it must be below the limit that is checked.
	child.Env = append(os.Environ(), servedDir+"="+dir, fmt.Sprintf("GOMEMLIMIT=%dMiB", mostMB*3/4))
	out, err := child.CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Error(err)
	}
}

// watchMemory looks at what the process has in memory that is in no file, until stop says what
// the most was.
func watchMemory(t *testing.T, mostMB int) (stop func()) {
	done, most := make(chan struct{}), make(chan int)
	go func() {
		tick := time.NewTicker(10 * time.Millisecond)
		defer tick.Stop()
		peak := 0
		for {
			select {
			case <-tick.C:
				peak = max(peak, anonymousMB())
			case <-done:
				most <- peak
				return
			}
		}
	}()
	return func() {
		close(done)
		peak := <-most
		t.Logf("at most %d MB in memory that are in no file", peak)
		if peak > mostMB {
			t.Errorf("that is more than %d MB", mostMB)
		}
	}
}

// anonymousMB is 0 where the system does not tell.
func anonymousMB() int {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return 0
	}
	var kB int
	_, after, _ := strings.Cut(string(status), "RssAnon:")
	_, _ = fmt.Sscan(after, &kB)
	return kB >> 10
}
