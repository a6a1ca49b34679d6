// Package filesystest is the conformance suite of filesys.FS. It covers what the daemons need beyond Pebble's own use.
// Its Recorder lets other tests check the order of syncs and renames.
package filesystest

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// Run tests a file system in an empty directory of it.
func Run(t *testing.T, fs filesys.FS, dir string) {
	for name, test := range map[string]func(*testing.T, filesys.FS, string){
		"sizes": testSizes, "flags": testFlags, "replacement": testReplacement, "lock": testLock, "directories": testDirectories,
	} {
		t.Run(name, func(t *testing.T) {
			must(t, fs.MkdirAll(filepath.Join(dir, name), filesys.DirMode))
			test(t, fs, filepath.Join(dir, name, "file"))
		})
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantContent(t *testing.T, fs filesys.FS, path, want string) {
	t.Helper()
	if got, err := filesys.ReadFile(fs, path); err != nil || string(got) != want {
		t.Errorf("%s holds %q (%v), want %q", path, got, err, want)
	}
}

func testSizes(t *testing.T, fs filesys.FS, path string) {
	f, err := fs.OpenFile(path, os.O_RDWR|os.O_CREATE)
	must(t, err)
	must(t, f.Allocate(6))
	_, err = f.WriteAt([]byte("abc"), 1)
	must(t, errors.Join(err, f.SyncData(), f.Evict()))
	wantContent(t, fs, path, "\x00abc\x00\x00")
	must(t, errors.Join(f.Truncate(2), f.Truncate(3)))
	if size, err := f.Size(); size != 3 {
		t.Errorf("the size is %d (%v), want 3", size, err)
	}
	must(t, f.Close())
	wantContent(t, fs, path, "\x00a\x00")
}

func testFlags(t *testing.T, fs filesys.FS, path string) {
	if _, err := fs.OpenFile(path, os.O_RDWR); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("opening a missing file returned %v", err)
	}
	must(t, filesys.WriteFile(fs, path, os.O_EXCL|os.O_SYNC, []byte("first")))
	if info, err := fs.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the file is not private: %v, %v", info, err)
	}
	if err := filesys.WriteFile(fs, path, os.O_EXCL, nil); !errors.Is(err, os.ErrExist) {
		t.Errorf("a second exclusive creation returned %v", err)
	}
	must(t, filesys.WriteFile(fs, path, 0, []byte("wo")))
	wantContent(t, fs, path, "worst")
	must(t, filesys.WriteFile(fs, path, os.O_TRUNC, []byte("ok")))
	wantContent(t, fs, path, "ok")
}

func testReplacement(t *testing.T, fs filesys.FS, path string) {
	must(t, filesys.WriteFile(fs, path+durable.TempSuffix, 0, []byte("left by a crash")))
	for _, content := range []string{"first", "2"} {
		must(t, filesys.ReplaceFile(fs, path, []byte(content)))
		wantContent(t, fs, path, content)
	}
}

func testLock(t *testing.T, fs filesys.FS, path string) {
	for range 2 {
		held, err := fs.Flock(path)
		must(t, err)
		if _, err := fs.Flock(path); !errors.Is(err, durable.ErrLocked) {
			t.Errorf("a second lock returned %v", err)
		}
		must(t, held.Close())
	}
}

func testDirectories(t *testing.T, fs filesys.FS, path string) {
	parent := path + "[1]" // not a pattern
	if _, err := filesys.MkdirTemp(fs, parent, "temporary-"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("without the parent, MkdirTemp returned %v", err)
	}
	must(t, fs.MkdirAll(parent, filesys.DirMode))
	made, err := filesys.MkdirTemp(fs, parent, "temporary-")
	must(t, errors.Join(err, filesys.WriteFile(fs, filepath.Join(parent, "other"), 0, nil)))
	for _, want := range [][]string{{made}, nil} {
		if got, err := filesys.Match(fs, parent, "temporary-*"); err != nil || !slices.Equal(got, want) {
			t.Errorf("Match returned %q (%v), want %q", got, err, want)
		}
		must(t, fs.RemoveAll(parent))
	}
}
