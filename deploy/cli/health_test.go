package cli

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestHealthCheckPausesOnlyAfterASuccess(t *testing.T) {
	file := filepath.Join(t.TempDir(), "healthy")
	synctest.Test(t, func(t *testing.T) {
		for i, step := range []struct {
			result error
			pause  time.Duration
		}{{io.EOF, 0}, {nil, 0}, {nil, time.Minute}, {io.EOF, time.Minute}, {nil, 0}} {
			began := time.Now()
			err := checkPaced(file, time.Minute, func() error { return step.result })
			if !errors.Is(err, step.result) || time.Since(began) != step.pause {
				t.Errorf("check %d returned %v after %v, want %v", i, err, time.Since(began), step)
			}
		}
	})
	if err := os.WriteFile(file, []byte("data"), 0o600); err != nil {
		t.Fatal(err)
	}
	if checkPaced(file, 0, func() error { return nil }) == nil {
		t.Error("a file with data was overwritten")
	}
}

func TestHealthCheckWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for wait, want := range map[time.Duration]error{0: io.EOF, time.Second: io.EOF, time.Hour: nil} {
			began := time.Now()
			err := checkWithin(wait, func() error {
				if time.Since(began) < time.Minute {
					return io.EOF
				}
				return nil
			})
			if !errors.Is(err, want) || time.Since(began) != min(wait, time.Minute) {
				t.Errorf("--wait=%v returned %v after %v", wait, err, time.Since(began))
			}
		}
	})
}
