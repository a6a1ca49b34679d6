package machines

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"testing"
)

// inside names the test that runs in namespaces of its own.
const inside = "QUARTET_TEST_INSIDE"

// ErrUnavailable is returned where this machine does not let us make others.
var ErrUnavailable = errors.New("cannot create namespaces")

// InOwnNamespaces runs the calling test again, as a process that has its own network
// and its own mounts, all of which end with it, and fails the caller if it fails. In
// that process it returns true at once: go on. Nothing outside can be reached from
// there; env is for what was got ready before.
func InOwnNamespaces(t *testing.T, env ...string) (bool, error) {
	if os.Getenv(inside) == t.Name() {
		if err := settle(); err != nil {
			return false, fmt.Errorf("%w: %w", ErrUnavailable, err)
		}
		return true, nil
	}
	if runtime.GOOS != "linux" {
		return false, fmt.Errorf("%w: %s does not support them", ErrUnavailable, runtime.GOOS)
	}
	self, err := os.Executable()
	if err != nil {
		return false, err
	}
	args := append(os.Args[1:len(os.Args):len(os.Args)], "-test.run=^"+t.Name()+"$", "-test.count=1", "-test.testlogfile=")
	again := exec.CommandContext(t.Context(), self, args...)
	again.Env = append(append(os.Environ(), inside+"="+t.Name()), env...)
	again.Stdout, again.Stderr = t.Output(), t.Output()
	again.SysProcAttr = ownNamespaces()
	// The kernel ends the child with the thread that made it.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := again.Start(); err != nil {
		return false, fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	if err := again.Wait(); err != nil {
		t.Errorf("test in new namespaces: %v", err)
	}
	return false, nil
}
