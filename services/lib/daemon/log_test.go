package daemon_test

import (
	"log/slog"
	"syscall"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/services/lib/daemon"
)

func TestLogLevelIsReadAgainAtAHangup(t *testing.T) {
	levels := make(chan string, 1)
	log := daemon.NewReloadedLog(t.Context(), "warn", func() (string, error) { return <-levels, nil })
	for _, level := range []slog.Level{slog.LevelDebug, slog.LevelError} {
		levels <- level.String()
		if err := syscall.Kill(syscall.Getpid(), syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		for deadline := time.Now().Add(10 * time.Second); !log.Enabled(t.Context(), level) || log.Enabled(t.Context(), level-1); {
			if time.Now().After(deadline) {
				t.Fatalf("the level is not %v", level)
			}
			time.Sleep(time.Millisecond)
		}
	}
}
