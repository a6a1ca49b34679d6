package install

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/fstest"
	"time"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/etcddir"
	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

const segment = "consensus/0000000000000001.seg"

// logDisks creates files below the directories "data" and "wal" of a new root.
func logDisks(t *testing.T, files map[string]string) (root string, c Config) {
	t.Helper()
	root = t.TempDir()
	for path, content := range files {
		must(t, os.CopyFS(root, fstest.MapFS{path: {Data: []byte(content)}}))
	}
	c = Config{FS: filesys.OS(), WALDir: filepath.Join(root, "wal"), Etcd: etcddir.Config{DataDir: filepath.Join(root, "data")}}
	c.Layout = datadir.Layout{Scratch: Scratch(), Subdirs: map[string]datadir.Layout{LogDir: consensusd.DirLayout()}}
	return root, c
}

// start does what a member does before it opens its log.
func start(c Config) error {
	_, err := Prepare(c)
	if err != nil {
		return err
	}
	return PlaceLog(c, slog.New(slog.DiscardHandler))
}

func countFiles(t *testing.T, root, content string) (n int) {
	t.Helper()
	must(t, filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		raw, err := os.ReadFile(path)
		if string(raw) == content {
			n++
		}
		return err
	}))
	return n
}

func TestPlaceLogSurvivesAKillAtEveryStep(t *testing.T) {
	if testing.Short() {
		t.Skip("repeats a start many times")
	}
	type files = map[string]string
	for name, test := range map[string]struct {
		files  files
		want   string // the content of the member's log
		linked bool
	}{
		"new member":          {linked: true},
		"waiting member":      {files: files{"data/consensus/LOCK": ""}, linked: true},
		"log in use":          {files: files{"data/" + segment: "own", "data/consensus/BEGUN": "followed", "wal/" + segment: "old"}, want: "own"},
		"log that was moved":  {files: files{"wal/" + segment: "old"}, want: "old", linked: true},
		"moved, LOCK remains": {files: files{"wal/" + segment: "old", "data/consensus/LOCK": ""}, want: "old", linked: true},
		"restored":            {files: files{"data/" + segment: "own", "data/consensus/BEGUN": "new"}, want: "own", linked: true},
		"restored again":      {files: files{"data/" + segment: "own", "data/consensus/BEGUN": "new", "wal/" + segment: "old"}, want: "own", linked: true},
	} {
		for step, killed := 0, true; killed; step++ {
			root, c := logDisks(t, test.files)
			oldLogs := countFiles(t, root, "old")
			dying, left := c, step
			dying.FS = filesys.Guard(c.FS, func() error {
				left--
				if left < 0 {
					return syscall.EIO
				}
				return nil
			})
			killed = start(dying) != nil
			must(t, start(c))
			got, _ := os.ReadFile(c.path(segment))
			if string(got) != test.want || sameFile(c.path(LogDir), c.logTarget()) != test.linked || countFiles(t, root, "old") != oldLogs {
				t.Fatalf("%s, killed at step %d: the log holds %q, is in the wrong place, or an old log is gone", name, step, got)
			}
			if len(present(c.Etcd.DataDir, []string{newLink, copiedLog})) > 0 {
				t.Fatalf("%s, killed at step %d: temporary entries remain", name, step)
			}
		}
	}
}

func TestMissingLogDiskIsNoNewMember(t *testing.T) {
	root, c := logDisks(t, map[string]string{"wal/" + segment: "old"})
	must(t, start(c))
	elsewhere := filepath.Join(root, "elsewhere")
	must(t, os.Rename(c.WALDir, elsewhere))
	must(t, os.Mkdir(c.WALDir, 0o700)) // an empty mount point
	c.SelfHeal = true
	for _, c.WALDir = range []string{c.WALDir, ""} {
		err := start(c)
		if err == nil || !strings.Contains(err.Error(), "mount its disk") {
			t.Errorf("--wal-dir=%s: %v", c.WALDir, err)
		}
	}
	c.WALDir = elsewhere
	must(t, start(c))
	if !sameFile(c.path(segment), filepath.Join(elsewhere, segment)) {
		t.Error("the member does not use the log at its new place")
	}
}

func TestLogInsideTheDataDirectory(t *testing.T) {
	for wal, want := range map[string]string{".": "", "member/wal": "", "consensus": "", "disks/wal": "disks/wal/consensus"} {
		_, c := logDisks(t, nil)
		c.WALDir = c.path(wal)
		must(t, errors.Join(start(c), start(c)))
		link, _ := os.Readlink(c.path(LogDir))
		if link != want {
			t.Errorf("%s: the link is %q, want %q", wal, link, want)
		}
	}
}

func TestRestoreLeavesTheLogOfARunningMember(t *testing.T) {
	_, c := logDisks(t, map[string]string{"data/consensus/EPOCH": "2", "wal/" + segment: "old"})
	lock, err := c.FS.Flock(filepath.Join(c.logTarget(), logLock))
	must(t, err)
	defer lock.Close()
	if start(c) == nil || missing(filepath.Join(c.WALDir, segment)) {
		t.Error("the log was moved while it was in use")
	}
}

func TestNewMemberDoesNotLinkTheLogOfARunningMember(t *testing.T) {
	_, c := logDisks(t, map[string]string{"wal/" + segment: "other"})
	lock, err := c.FS.Flock(filepath.Join(c.logTarget(), logLock))
	must(t, err)
	defer lock.Close()
	if start(c) == nil || !missing(c.path(LogDir)) {
		t.Error("the member keeps a link to the log of another member")
	}
}

func TestOutdatedCopyOfTheLogIsRefused(t *testing.T) {
	for _, age := range []time.Duration{0, time.Hour} {
		root, c := logDisks(t, map[string]string{"wal/" + segment: "own", "copy/" + segment: "copy"})
		must(t, start(c))
		c.WALDir = filepath.Join(root, "copy")
		written := time.Now()
		must(t, os.Chtimes(c.path(segment), written, written))
		must(t, os.Chtimes(filepath.Join(c.WALDir, segment), written, written.Add(-age)))
		err := start(c)
		got, _ := os.ReadFile(c.path(segment))
		if (err != nil) != (age > 0) || (string(got) == "own") != (age > 0) {
			t.Errorf("a copy that is %v behind: the member has the log %q, and the error %v", age, got, err)
		}
	}
}

func TestRelativeWALDirInALinkedWorkingDirectory(t *testing.T) {
	root, c := logDisks(t, map[string]string{"releases/1/etcd": ""})
	must(t, os.Symlink("releases/1", filepath.Join(root, "current")))
	t.Chdir(filepath.Join(root, "current"))
	c.WALDir = "../wal"
	must(t, start(c))
	if !sameFile(c.path(LogDir), filepath.Join(root, "releases/wal", LogDir)) {
		t.Error("the link does not lead to the log")
	}
}

func TestMovedLogKeepsTheResultOfTheImport(t *testing.T) {
	_, c := logDisks(t, map[string]string{"wal/consensus/BEGUN": "followed", "data/" + RecordName: `{"ballot": {"result": {}}}`})
	c.Layout.State = []string{RecordName} // stands in for the store
	plan, err := Prepare(c)
	must(t, err)
	must(t, plan.RecordEtcd(slog.New(slog.DiscardHandler)))
	record, err := ReadRecord(c.Etcd.DataDir)
	if err != nil || record.GetBallot() == nil {
		t.Errorf("the record is %v, %v", record, err)
	}
}

func TestPreviousDataDirectoryDoesNotFollowARestoredLog(t *testing.T) {
	root, previous := logDisks(t, map[string]string{"wal/" + segment: "old", "restored/" + segment: "own", "restored/consensus/BEGUN": "new"})
	restored := previous
	restored.Etcd.DataDir = filepath.Join(root, "restored")
	must(t, errors.Join(start(previous), start(restored), start(restored)))
	if start(previous) == nil {
		t.Error("the previous data directory starts with the restored log")
	}
	aside, err := filepath.Glob(filepath.Join(previous.WALDir, restoreAside+"*", LogDir))
	must(t, err)
	must(t, os.RemoveAll(previous.logTarget()))
	must(t, os.Rename(aside[0], previous.logTarget()))
	must(t, os.Remove(ownerFile(previous.logTarget())))
	must(t, errors.Join(start(previous), start(previous)))
	if start(restored) == nil {
		t.Error("the restored data directory starts with the previous log")
	}
}
