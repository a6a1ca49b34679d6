package filesys_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// recorder is a file system and its only file. It records each operation, and fails the one named by fail.
type recorder struct {
	filesys.FS
	filesys.File
	steps []string
	fail  string
}

func (r *recorder) do(step string) error {
	r.steps = append(r.steps, step)
	if step == r.fail {
		return syscall.EIO
	}
	return nil
}

func (r *recorder) OpenFile(string, int) (filesys.File, error) { return r, r.do("open") }
func (r *recorder) Write(b []byte) (int, error)                { return len(b), r.do("write") }
func (r *recorder) Sync() error                                { return r.do("sync") }
func (r *recorder) Close() error                               { return nil }
func (r *recorder) Rename(_, _ string) error                   { return r.do("rename") }
func (r *recorder) OpenDir(string) (vfs.File, error)           { return nil, r.do("open the directory") }

func TestReplaceFileSyncsAndStopsAtTheFirstFailure(t *testing.T) {
	steps := []string{"open", "write", "sync", "rename", "open the directory"}
	for i, step := range steps {
		r := &recorder{fail: step}
		err := filesys.ReplaceFile(r, "d/f", nil)
		if !errors.Is(err, syscall.EIO) || !slices.Equal(r.steps, steps[:i+1]) {
			t.Errorf("failing %q: steps %q, error %v", step, r.steps, err)
		}
	}
}

// Without a power cut, only an error shows that a sync reaches the operating system.
func TestSyncOfAClosedFileFails(t *testing.T) {
	f, err := filesys.OS().OpenFile(filepath.Join(t.TempDir(), "file"), os.O_RDWR|os.O_CREATE)
	if err == nil {
		err = f.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	for name, err := range map[string]error{"Sync": f.Sync(), "SyncData": f.SyncData()} {
		if err == nil {
			t.Errorf("%s succeeded", name)
		}
	}
}
