package install

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/fstest"

	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// restoreLog restores a log of two files into a daemon's directory.
func restoreLog(fs filesys.FS, target Target) error {
	w, err := target.Stage(fs, true)
	if err != nil {
		return err
	}
	defer w.Close()
	err = os.CopyFS(w.Path(LogDir), fstest.MapFS{"EPOCH": {Data: []byte("new")}, "SEED": {Data: []byte("new")}})
	if err != nil {
		return err
	}
	return w.Commit()
}

func TestRestoreIntoADaemonsDirectorySurvivesAKillAtEveryStep(t *testing.T) {
	for step, killed := 0, true; killed; step++ {
		root, _ := logDisks(t, map[string]string{segment: "old", "consensus/BEGUN": "old", "consensus/EPOCH": "old"})
		target, left := Target{filepath.Join(root, LogDir), LogDir}, step
		killed = restoreLog(filesys.Guard(filesys.OS(), func() error {
			left--
			if left < 0 {
				return syscall.EIO
			}
			return nil
		}), target) != nil
		untouched := len(present(root, []string{segment, "consensus/BEGUN", "consensus/EPOCH"})) == 3
		if killed && !untouched && target.layout().Check(target.Dir) == nil {
			t.Fatalf("step %d: a daemon would start on the unfinished restore", step)
		}
		must(t, restoreLog(filesys.OS(), target))
		must(t, target.layout().Check(target.Dir))
		entries, err := datadir.Entries(target.Dir)
		must(t, err)
		entries = slices.DeleteFunc(entries, func(name string) bool { return strings.HasPrefix(name, restoreAside) })
		if !slices.Equal(entries, []string{"EPOCH", "SEED"}) || countFiles(t, root, "old") != 3 {
			t.Fatalf("step %d: the directory holds %q, or the previous data is gone", step, entries)
		}
	}
}

// A restore can wait for its input, or run out of space. Its end must not lock the daemon out of intact data.
func TestPreviousDataStaysUsableUntilTheCommit(t *testing.T) {
	root, _ := logDisks(t, map[string]string{"log/BEGUN": "", "wiped/.keep": ""})
	for dir, usable := range map[string]bool{"log": true, "wiped": false} {
		target := Target{filepath.Join(root, dir), LogDir}
		w, err := target.Stage(filesys.OS(), true)
		must(t, err)
		must(t, w.Close())
		err = target.layout().Check(target.Dir)
		if (err == nil) != usable {
			t.Errorf("%s after a kill: %v", dir, err)
		}
	}
}

func TestRestoreRefusesADaemonsDirectory(t *testing.T) {
	root, _ := logDisks(t, map[string]string{"log/BEGUN": "", "log/LOCK": "", "store/badger/segments/MANIFEST": "", "home/notes": ""})
	running, err := durable.Lock(filepath.Join(root, "log", logLock))
	must(t, err)
	defer running.Close()
	for _, c := range []struct {
		dir, part string
		replace   bool
		want      string
	}{
		{"store", StoreDir, false, "--replace"},
		{"store", LogDir, true, "other data"},
		{"home", StoreDir, true, "other data"},
		{"log", LogDir, true, "stop all daemons"},
	} {
		target := Target{filepath.Join(root, c.dir), c.part}
		_, err := target.Stage(filesys.OS(), c.replace)
		if err == nil || !strings.Contains(err.Error(), c.want) || target.Unfinished() {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestEmptyMountPointsAreSeparateTargets(t *testing.T) {
	dir := t.TempDir()
	must(t, errors.Join(os.MkdirAll(filepath.Join(dir, StoreDir, "lost+found"), 0o700), os.Mkdir(filepath.Join(dir, LogDir), 0o700)))
	if len(Targets(dir)) != 2 || len(Targets(t.TempDir())) != 1 {
		t.Errorf("the targets are %v", Targets(dir))
	}
}
