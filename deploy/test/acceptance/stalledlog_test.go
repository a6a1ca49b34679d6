package acceptance

import (
	"errors"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

// The log output is a full pipe from the start, so no log record is ever written.
func TestMemberServesWithAStalledLogOutput(t *testing.T) {
	requireTargets(t, harness.Compact)
	t.Parallel()
	pipe := filepath.Join(t.TempDir(), "log")
	noError(t, syscall.Mkfifo(pipe, 0o600))
	fd, err := syscall.Open(pipe, syscall.O_RDWR|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	noError(t, err)
	defer syscall.Close(fd)
	for _, size := range []int{4096, 1} {
		for err = nil; err == nil; {
			_, err = syscall.Write(fd, make([]byte, size))
		}
		if !errors.Is(err, syscall.EAGAIN) {
			t.Fatal(err)
		}
	}
	args := []string{"--log-level=debug", "--log-format=text", "--log-outputs=" + pipe} // text keeps the banner on standard output
	tg := startFresh(t, harness.Options{Kind: harness.Compact, Members: 1, Args: args})
	putAt(t, tg, tg.Endpoints()[0], "k", "v")
	wantValue(t, tg, tg.Endpoints()[0], "k", "v")
	killAll(t, tg, "m1")
}
