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
