package install

import (
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// stepRecorder records the renames, the removals of trees and the syncs, with paths that are relative to root.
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

func (r *stepRecorder) RemoveAll(path string) error {
	r.record("remove", path)
	return r.FS.RemoveAll(path)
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

func recordedDisks(t *testing.T, files map[string]string) (*stepRecorder, Config) {
	root, c := logDisks(t, files)
	r := &stepRecorder{FS: c.FS, root: root}
	c.FS = r
	return r, c
}

func TestRestoreSyncsEachStep(t *testing.T) {
	r, c := recordedDisks(t, nil)
	w, err := Stage(r, c.Etcd.DataDir, Restore)
	r.expect(t, err, `^sync data\.\S+, rename to data, sync \.$`)
	defer w.Close()
	for _, name := range installed {
		must(t, r.MkdirAll(w.Path(name), filesys.DirMode))
	}
	r.expect(t, w.Commit(),
		`^rename to data/store, sync data, sync \S+, rename to data/consensus, sync data,`,
		`sync data/`+datadir.PlaceholderTemp+`, rename to data/member, sync data,`,
		`remove `+Restore.In("data")+`, sync data$`)
}

func TestBackgroundRestoreSyncsEachStep(t *testing.T) {
	r, c := recordedDisks(t, map[string]string{"data/" + segment: "old"})
	w, err := Stage(r, c.Etcd.DataDir, Background)
	r.expect(t, err, `^sync data$`)
	must(t, w.Close())
	r.expect(t, Seal(r, c.Etcd.DataDir), `^sync data/restore.tmp, rename to data/restore.ready, sync data$`)
	// The work directory is empty, as after a kill between the last rename and its sync.
	w.kind = sealed
	r.expect(t, w.Commit(), `^sync data, remove data/restore.ready, sync data$`)
}

func TestRestoreIntoADaemonsDirectorySyncsEachStep(t *testing.T) {
	r, _ := recordedDisks(t, map[string]string{"log/BEGUN": "old"})
	work := Restore.In("log")
	aside := `log/` + restoreAside + `[\w-]+`
	r.expect(t, restoreLog(r, Target{filepath.Join(r.root, "log"), LogDir}),
		`rename to `+work+`, sync log, sync log, rename to `+aside+`/BEGUN, sync `+aside+`, sync log,`,
		`rename to log/EPOCH, sync log,`, `rename to log/SEED, sync log,`, `remove `+work+`, sync log$`)
}

func TestCopyOfTheLogIsDurableBeforeTheOriginalIsRemoved(t *testing.T) {
	r, c := recordedDisks(t, map[string]string{"data/" + segment: "own", "data/consensus/BEGUN": "new"})
	r.expect(t, start(c),
		`sync wal/\S+\.seg, .*sync wal/\S+/consensus, rename to wal/consensus, sync wal, .*rename to data/`+copiedLog+`, sync data,`,
		`rename to data/consensus, sync data, .*remove data/`+copiedLog)
	must(t, os.Remove(ownerFile(c.path(LogDir))))
	r.expect(t, c.recordOwner(c.path(LogDir), c.logTarget(), slog.New(slog.DiscardHandler)), `^sync wal, .*rename to data/`+logOwner)
}
