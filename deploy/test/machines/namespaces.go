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

// InOwnNamespaces runs the calling test again in a child process with its own network and mount namespaces.
// It returns true in the child, where the test continues. It returns false in the parent, which fails if the child fails.
// The child cannot reach the host's network. env is added to the child's environment.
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
	// With the -test.v of "go test -json", the child's output would count as further results of the test.
	args := append(os.Args[1:len(os.Args):len(os.Args)], "-test.run=^"+t.Name()+"$", "-test.count=1", "-test.testlogfile=",
		fmt.Sprint("-test.v=", testing.Verbose()))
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
