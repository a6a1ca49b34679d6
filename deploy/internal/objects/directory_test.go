package objects

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

func expectEntries(t *testing.T, dir string, want int) {
	t.Helper()
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != want {
		t.Fatalf("%s has the entries %v, error %v; want %d entries", dir, entries, err, want)
	}
}

func TestMissingRootIsAnError(t *testing.T) {
	root := filepath.Join(t.TempDir(), "x", "y")
	for call, err := range eachCall(t.Context(), open(t, root)) {
		if call == "Put" {
			must(t, err)
		} else if !errors.Is(err, ErrNoDirectory) || errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), root) {
			t.Errorf("%s: %v", call, err)
		}
	}
	expectContent(t, open(t, "file://"+root), "a", "new")
}

func TestFilesArePrivateAndEmptyDirectoriesAreRemoved(t *testing.T) {
	root := filepath.Join(t.TempDir(), "root")
	s := open(t, root)
	put(t, s, "a/b/c", "")
	put(t, s, "a/d", "")
	for name, want := range map[string]fs.FileMode{".": 0o700, "a": 0o700, "a/b": 0o700, "a/b/c": 0o600} {
		info, err := os.Stat(filepath.Join(root, name))
		must(t, err)
		if info.Mode().Perm() != want {
			t.Errorf("%s has mode %v, want %v", name, info.Mode(), want)
		}
	}
	must(t, s.Delete(t.Context(), "a/b/c"))
	expectEntries(t, filepath.Join(root, "a"), 1)
	if write(t.Context(), s, "a/d/e", "") == nil {
		t.Error("Put used an object as a directory")
	}
	must(t, s.Delete(t.Context(), "a/d"))
	expectEntries(t, root, 0)
}

func TestOnlyAbandonedTemporaryFilesAreRemoved(t *testing.T) {
	root := t.TempDir()
	content := randomContent(2 * testPartBytes)
	duringPut := sync.OnceValue(func() error {
		must(t, os.WriteFile(filepath.Join(root, tempPrefix+"abandoned"), nil, fileMode))
		second := open(t, root)
		expectList(t, second, "", "")
		put(t, second, "b", "")
		return nil
	})
	s := open(t, root)
	must(t, s.Put(t.Context(), "a", hookedReader{strings.NewReader(content), testPartBytes, duringPut}, int64(len(content))))
	expectContent(t, s, "a", content)
	expectContent(t, s, "b", "")
	expectEntries(t, root, 2)
}

func TestSymbolicLinkCannotLeaveRoot(t *testing.T) {
	root, outside := t.TempDir(), t.TempDir()
	put(t, open(t, outside), "a", "old")
	must(t, os.Symlink(outside, filepath.Join(root, "link")))
	s := open(t, root)
	_, getErr := s.Get(t.Context(), "link/a")
	if getErr == nil || write(t.Context(), s, "link/a", "new") == nil || s.Delete(t.Context(), "link/a") == nil {
		t.Error("a call followed the link")
	}
	expectContent(t, open(t, outside), "a", "old")
}

func TestDeleteKeepsSymbolicLinkToParent(t *testing.T) {
	root := t.TempDir()
	s := open(t, root)
	put(t, s, "real/a", "")
	put(t, s, "real/b", "kept")
	must(t, os.Symlink("real", filepath.Join(root, "link")))
	must(t, s.Delete(t.Context(), "link/a"))
	expectContent(t, s, "link/b", "kept")
}

func TestListSkipsSubtreesOutsideItsRange(t *testing.T) {
	root := t.TempDir()
	s := open(t, root)
	put(t, s, "z/a", "")
	// A link to itself makes every listing fail that reads its directory.
	for _, dir := range []string{"a", "lost+found"} {
		must(t, os.Mkdir(filepath.Join(root, dir), directoryMode))
		must(t, os.Symlink("loop", filepath.Join(root, dir, "loop")))
	}
	if _, err := list(t.Context(), s, "", ""); err == nil {
		t.Error("a listing ignored an unreadable entry")
	}
	expectList(t, s, "", "b", Object{"z/a", 0})
	expectList(t, s, "z", "", Object{"z/a", 0})
}
