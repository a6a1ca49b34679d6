package bootstrap

import (
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// stepRecorder records the renames and the syncs, with paths that are relative to root.
type stepRecorder struct {
	filesys.FS
	root  string
	mu    sync.Mutex
	steps []string
}

func (r *stepRecorder) record(step, path string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.steps = append(r.steps, step+" "+filepath.Join(".", strings.TrimPrefix(path, r.root)))
}

func (r *stepRecorder) Rename(from, to string) error {
	r.record("rename to", to)
	return r.FS.Rename(from, to)
}

func (r *stepRecorder) OpenDir(dir string) (vfs.File, error) {
	r.record("sync", dir)
	return r.FS.OpenDir(dir)
}

// expect checks that an operation has succeeded, and that its steps match each regular expression. It then forgets the steps.
func (r *stepRecorder) expect(t *testing.T, err error, patterns ...string) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	got := strings.Join(r.steps, ", ")
	r.steps = nil
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(got) {
			t.Errorf("the steps %q do not match %q", got, pattern)
		}
	}
}

func (r *stepRecorder) OpenFile(path string, flag int) (filesys.File, error) {
	f, err := r.FS.OpenFile(path, flag)
	return recordedFile{f, func() { r.record("sync", path) }}, err
}

// recordedFile calls onSync before each sync.
type recordedFile struct {
	filesys.File
	onSync func()
}

func (f recordedFile) Sync() error {
	f.onSync()
	return f.File.Sync()
}

func TestEpochAndReplacedLogSurviveAPowerCut(t *testing.T) {
	r := &stepRecorder{FS: filesys.OS(), root: t.TempDir()}
	o := raftlog.Options{Dir: filepath.Join(r.root, "log"), FS: r}
	r.expect(t, DirOf(o).WriteEpoch(2), `sync log/EPOCH, sync log, sync \.$`)
	_, err := moveAside(o, &Marker{dir: DirOf(o)}, KeptPattern)
	r.expect(t, err,
		`rename to log/BEGUN, sync log, .*rename to log/kept-log-\w+/EPOCH, sync log/kept-log-\w+, sync log$`)
}
