package install

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/bbolt"

	"github.com/quartet-kv/quartet/deploy/internal/etcddir"
	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// dyingDisk fails every change from a given step on, like a killed process. With apart, it refuses hard links.
type dyingDisk struct {
	filesys.FS
	stepsLeft int
	apart     bool
	free      uint64
}

func (d *dyingDisk) step(change func() error) error {
	d.stepsLeft--
	if d.stepsLeft < 0 {
		return syscall.EIO
	}
	return change()
}

func (d *dyingDisk) Link(from, to string) error {
	if d.apart {
		return syscall.EXDEV
	}
	return d.step(func() error { return d.FS.Link(from, to) })
}

func (d *dyingDisk) Rename(from, to string) error {
	return d.step(func() error { return d.FS.Rename(from, to) })
}

func (d *dyingDisk) Remove(path string) error {
	return d.step(func() error { return d.FS.Remove(path) })
}

func (d *dyingDisk) RemoveAll(path string) error {
	return d.step(func() error { return d.FS.RemoveAll(path) })
}

func (d *dyingDisk) MkdirAll(path string, mode os.FileMode) error {
	return d.step(func() error { return d.FS.MkdirAll(path, mode) })
}

func (d *dyingDisk) OpenFile(path string, flag int) (f filesys.File, err error) {
	err = d.step(func() error {
		f, err = d.FS.OpenFile(path, flag)
		return err
	})
	return f, err
}

func (d *dyingDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: d.free}, nil
}

// writeEtcdFiles replaces etcd's files, and returns their contents by their paths below an etcd data directory.
func writeEtcdFiles(t *testing.T, c Config, content string) map[string]string {
	t.Helper()
	snap := filepath.Join(c.Etcd.MemberDir(), "snap")
	path := filepath.Join(snap, "db")
	must(t, errors.Join(os.MkdirAll(snap, 0o700), os.MkdirAll(c.Etcd.WALDir, 0o700), os.RemoveAll(path)))
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true})
	must(t, err)
	must(t, db.Update(func(tx *bbolt.Tx) error {
		_, err := tx.CreateBucket([]byte(content))
		return err
	}))
	must(t, db.Close())
	must(t, os.WriteFile(filepath.Join(snap, "1.snap"), []byte(content), 0o600))
	must(t, os.WriteFile(filepath.Join(c.Etcd.WALDir, "0.wal"), []byte(content), 0o600))
	raw, err := os.ReadFile(path)
	must(t, err)
	return map[string]string{"member/snap/db": string(raw), "member/snap/1.snap": content, "member/wal/0.wal": content}
}

// importedMember returns a member that has recorded etcd's files, and these files.
func importedMember(t *testing.T, layout string) (Config, map[string]string) {
	t.Helper()
	root, c := logDisks(t, map[string]string{"data/consensus/BEGUN": "own"})
	c.Etcd.WALDir = filepath.Join(c.Etcd.MemberDir(), "wal")
	switch layout {
	case "--wal-dir":
		c.Etcd.WALDir = c.WALDir
	case "links":
		must(t, errors.Join(os.Symlink(t.TempDir(), c.Etcd.MemberDir()), os.Mkdir(filepath.Join(root, "wal"), 0o700),
			os.Symlink(filepath.Join(root, "wal"), c.Etcd.WALDir)))
	}
	files := writeEtcdFiles(t, c, "first")
	fingerprint, err := etcddir.ReadFingerprint(c.Etcd)
	must(t, errors.Join(err, writeRecord(c, fingerprint, nil)))
	return c, files
}

// moveOn does what a started member does with etcd's files.
func moveOn(t *testing.T, c Config, disk filesys.FS) error {
	t.Helper()
	c.FS = disk
	state, err := Inspect(c)
	must(t, err)
	plan := Plan{Config: c, State: state}
	if plan.HasEtcdFiles() {
		_, err = plan.MoveEtcdFiles()
	}
	return err
}

// hasOriginal reports whether one directory of moved files has exactly these files.
func hasOriginal(t *testing.T, c Config, want map[string]string) bool {
	t.Helper()
	dirs, err := filepath.Glob(c.path(originalPrefix + "2*"))
	must(t, err)
	for _, dir := range dirs {
		got := map[string]string{}
		must(t, fs.WalkDir(os.DirFS(dir), ".", func(path string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() {
				return err
			}
			raw, err := os.ReadFile(filepath.Join(dir, path))
			got[path] = string(raw)
			return err
		}))
		if maps.Equal(got, want) {
			return true
		}
	}
	return false
}

func TestMoveOfEtcdFilesSurvivesAKillAtEveryStep(t *testing.T) {
	for name, apart := range map[string]bool{"plain": false, "--wal-dir": true, "links": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for step, killed := 0, true; killed; step++ {
				c, files := importedMember(t, name)
				db := filepath.Join(c.Etcd.MemberDir(), "snap", "db")
				disk := &dyingDisk{FS: c.FS, stepsLeft: step, apart: apart, free: 1 << 30}
				killed = moveOn(t, c, disk) != nil
				raw, _ := os.ReadFile(db)
				intact := string(raw) == files["member/snap/db"] && c.Etcd.HasWAL()
				if !intact && !datadir.IsPlaceholder(db) {
					t.Fatalf("step %d: etcd would start without its data", step)
				}
				plan, err := NewPlan(c)
				if err != nil || plan.Action != Open {
					t.Fatalf("step %d: the next start: %q, %v", step, plan.Action, err)
				}
				disk.stepsLeft = 1000
				must(t, moveOn(t, c, disk))
				if !hasOriginal(t, c, files) || !datadir.IsPlaceholder(db) || c.Etcd.HasWAL() {
					t.Fatalf("step %d: the next start has not finished the move", step)
				}
			}
		})
	}
}

func TestLaterEtcdFilesOverwriteNoEarlierOnes(t *testing.T) {
	if testing.Short() {
		t.Skip("repeats a start many times")
	}
	for step, killed := 0, true; killed; step++ {
		c, first := importedMember(t, "plain")
		killed = moveOn(t, c, &dyingDisk{FS: c.FS, stepsLeft: step}) != nil
		must(t, os.Rename(c.Etcd.MemberDir(), c.path("replaced")))
		second := writeEtcdFiles(t, c, "second")
		must(t, moveOn(t, c, c.FS))
		if !hasOriginal(t, c, second) {
			t.Fatalf("step %d: the second set is incomplete", step)
		}
		if countFiles(t, c.Etcd.DataDir, first["member/snap/db"]) == 0 || countFiles(t, c.Etcd.DataDir, "first") < 2 {
			t.Fatalf("step %d: a file of the first set is lost", step)
		}
	}
}

func TestEtcdFilesThatWereRestoredAfterTheStartStay(t *testing.T) {
	c, _ := importedMember(t, "plain")
	plan, err := NewPlan(c)
	must(t, err)
	must(t, os.RemoveAll(c.Etcd.MemberDir()))
	writeEtcdFiles(t, c, "restored")
	must(t, os.WriteFile(filepath.Join(c.Etcd.MemberDir(), "snap", "0000000000000001-1.snap"), nil, 0o600))
	if _, err := plan.MoveEtcdFiles(); err == nil || !c.Etcd.HasWAL() {
		t.Errorf("the restore was moved aside: %v", err)
	}
}

func TestCopyOfEtcdFilesDoesNotFillTheDisk(t *testing.T) {
	c, files := importedMember(t, "plain")
	err := moveOn(t, c, &dyingDisk{FS: c.FS, stepsLeft: 1000, apart: true, free: uint64(len(files["member/snap/db"]))})
	if err == nil || !strings.Contains(err.Error(), "free bytes") || !c.Etcd.HasWAL() {
		t.Errorf("the move returned %v", err)
	}
}
