package migrate

import (
	"os"
	"path/filepath"
	"testing"
)

func TestDirectoryWithOtherFilesIsRefused(t *testing.T) {
	f, dir := &fixture{T: t}, t.TempDir()
	f.must(os.Mkdir(filepath.Join(dir, storeEntry), 0o700))
	if _, err := openDirectory(dir); err == nil {
		t.Error("a directory with a store was accepted")
	}
	if entries, _ := os.ReadDir(dir); len(entries) != 1 {
		t.Errorf("the directory now holds %v", entries)
	}
}

func TestDirectoryServesOneMigrationAtATime(t *testing.T) {
	f, dir := &fixture{T: t}, t.TempDir()
	first, err := openDirectory(dir)
	f.must(err)
	f.must(os.WriteFile(first.work(snapshotEntry), nil, 0o600))
	if _, err := openDirectory(dir); err == nil {
		t.Error("a locked directory was accepted")
	}
	f.must(first.close())
	second, err := openDirectory(dir)
	f.must(err)
	defer second.close()
	f.must(second.clear())
	if entries, err := os.ReadDir(second.work("")); err != nil || len(entries) != 0 {
		t.Errorf("got %v, %v; want an empty %s", entries, err, WorkDir)
	}
}
