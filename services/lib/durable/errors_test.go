//go:build unix

package durable

import (
	"errors"
	"io/fs"
	"path/filepath"
	"syscall"
	"testing"
)

func TestRenameReturnsTheErrorOfEitherParent(t *testing.T) {
	for _, step := range []string{"sync a", "sync b"} {
		r := &recorder{fail: step}
		err := RenameIn(r, "a/x", "b/x")
		if !errors.Is(err, syscall.ENOSPC) || r.steps[len(r.steps)-1] != step {
			t.Errorf("failing %q: steps %q, error %v", step, r.steps, err)
		}
	}
}

func TestMissingPathIsAnError(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "missing")
	for name, err := range map[string]error{"SyncDir": SyncDirIn(osFS{}, missing), "Rename": Rename(missing, missing+TempSuffix)} {
		if !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s returned %v", name, err)
		}
	}
}
