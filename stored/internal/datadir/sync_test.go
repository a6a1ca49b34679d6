package datadir

import (
	"log/slog"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// stepRecorder records the renames and the directory syncs, with paths that are relative to root.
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

func recordedDir(t *testing.T) (*Dir, *stepRecorder) {
	r := &stepRecorder{FS: filesys.OS(), root: t.TempDir()}
	return &Dir{
		DataDir: r.root, Engine: EngineBadger, FS: r, SmallProfile: true, BufferBytes: 1 << 20, Log: slog.New(slog.DiscardHandler),
		FreeSpace: func(string) (int64, error) { return 1 << 40, nil },
	}, r
}

func TestFencesAndRenamesSurviveAPowerCut(t *testing.T) {
	d, r := recordedDir(t)
	r.expect(t, d.Fence(FenceNote{Reason: "a test"}), `rename to badger.fenced, sync \.$`)
	r.expect(t, d.Unfence(), `sync \.$`)
	r.expect(t, r.MkdirAll(d.path(fillingSuffix), filesys.DirMode))
	r.expect(t, d.rename(fillingSuffix, ""), `rename to badger, sync \.$`)
}

func TestSwapSyncsTheNewIndexAndThenItsCommit(t *testing.T) {
	d, r := recordedDir(t)
	proceed := func(string, int64, int64) error { return nil }
	rows, err := d.Open(proceed)
	if err != nil {
		t.Fatal(err)
	}
	r.expect(t, rows.Close())
	target := *d
	target.Engine = EnginePebble
	r.expect(t, d.Swap(&target, proceed), `sync badger/to-pebble, sync badger, rename to pebble, sync \.,`)
}
