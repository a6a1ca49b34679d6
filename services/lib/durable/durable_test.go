//go:build unix

package durable

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
)

// recorder is a file system and its only file. It records each operation, and fails the one named by fail.
type recorder struct {
	steps      []string
	open, fail string
}

func (r *recorder) do(step string) error {
	if r.steps = append(r.steps, step); step == r.fail {
		return syscall.ENOSPC
	}
	return nil
}

func (r *recorder) OpenDir(path string) (*recorder, error) {
	r.open = path
	return r, r.do("open " + path)
}
func (r *recorder) Rename(_, to string) error   { return r.do("rename to " + to) }
func (r *recorder) Write(b []byte) (int, error) { return len(b), r.do("write " + r.open) }
func (r *recorder) Sync() error                 { return r.do("sync " + r.open) }
func (r *recorder) Close() error                { return nil }

func TestWriteStopsAtFirstFailure(t *testing.T) {
	steps := []string{"open d/f.new", "write d/f.new", "sync d/f.new", "rename to d/f", "open d", "sync d"}
	for i, step := range steps {
		r := &recorder{fail: step}
		if err := WriteFileIn(r, "d/f", nil, r.OpenDir); !errors.Is(err, syscall.ENOSPC) || !slices.Equal(r.steps, steps[:i+1]) {
			t.Errorf("failing %q: steps %q, error %v", step, r.steps, err)
		}
	}
}

func TestRenameSyncsNewParentFirst(t *testing.T) {
	r := &recorder{}
	if err := RenameIn(r, "a/x/", "b/x/"); err != nil || !slices.Equal(r.steps[1:], []string{"open b", "sync b", "open a", "sync a"}) {
		t.Errorf("steps %q, error %v", r.steps, err)
	}
}

// unopenable is a file system whose directories cannot be opened.
type unopenable struct {
	osFS
	err error
}

func (u unopenable) OpenDir(string) (*os.File, error) { return nil, u.err }

func TestSyncSkipsOnlyAnUnreadableDirectory(t *testing.T) {
	for errno, skipped := range map[error]bool{syscall.EACCES: true, syscall.EIO: false, syscall.ENOENT: false} {
		err := SyncDirIn(unopenable{err: errno}, "parent")
		if (err == nil) != skipped {
			t.Errorf("after %q, the sync returned %v", errno, err)
		}
	}
}

func TestWriteAfterCrash(t *testing.T) {
	path := filepath.Join(t.TempDir(), "f")
	if err := errors.Join(os.WriteFile(path+TempSuffix, []byte("left behind"), 0o600), WriteFile(path, []byte("new"), 0o600)); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(path); string(got) != "new" {
		t.Errorf("content %q, error %v", got, err)
	}
}

func TestLockIsExclusiveUntilClosed(t *testing.T) {
	dir := t.TempDir()
	lockDir := func() (*os.File, error) { return Lock(dir) }
	lockFile := func() (*os.File, error) { return LockFile(filepath.Join(dir, "LOCK"), 0o600) }
	for _, lock := range []func() (*os.File, error){lockDir, lockDir, lockFile, lockFile} {
		held, err := lock()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := lock(); !errors.Is(err, ErrLocked) {
			t.Errorf("second lock of %s: %v", held.Name(), err)
		}
		held.Close()
	}
}
