package filesystest

import (
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// Recorder is a file system that records the steps whose order decides what survives a power cut. The steps are
// "rename to PATH", "remove PATH" for a tree, and "sync PATH" for a directory or for a file from OpenFile.
// Each PATH is relative to Root.
type Recorder struct {
	filesys.FS
	Root string

	mu    sync.Mutex
	steps []string
}

// Expect checks that an operation has succeeded, and that its steps match each regular expression. The steps are joined
// by ", ". The next call sees only later steps.
func (r *Recorder) Expect(t *testing.T, err error, patterns ...string) {
	t.Helper()
	must(t, err)
	r.mu.Lock()
	defer r.mu.Unlock()
	got := strings.Join(r.steps, ", ")
	r.steps = nil
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(got) {
			t.Errorf("the steps %q do not match %q", got, pattern)
		}
	}
}

func (r *Recorder) record(step, path string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.steps = append(r.steps, step+" "+filepath.Join(".", strings.TrimPrefix(path, r.Root)))
}

// Rename records the new name.
func (r *Recorder) Rename(from, to string) error {
	r.record("rename to", to)
	return r.FS.Rename(from, to)
}

// RemoveAll records the removal of a tree.
func (r *Recorder) RemoveAll(path string) error {
	r.record("remove", path)
	return r.FS.RemoveAll(path)
}

// OpenDir records a sync, because callers open a directory only to sync it.
func (r *Recorder) OpenDir(dir string) (vfs.File, error) {
	r.record("sync", dir)
	return r.FS.OpenDir(dir)
}

// OpenFile returns a file that records each call of Sync.
func (r *Recorder) OpenFile(path string, flag int) (filesys.File, error) {
	f, err := r.FS.OpenFile(path, flag)
	if err != nil {
		return nil, err
	}
	return recordedFile{File: f, recorder: r, path: path}, nil
}

type recordedFile struct {
	filesys.File
	recorder *Recorder
	path     string
}

func (f recordedFile) Sync() error {
	f.recorder.record("sync", f.path)
	return f.File.Sync()
}
