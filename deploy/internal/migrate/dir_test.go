package migrate

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/services/lib/datadir"
)

func TestDirectoryWithOtherFilesIsRefused(t *testing.T) {
	f, dir := &fixture{T: t}, t.TempDir()
	f.must(os.Mkdir(filepath.Join(dir, install.StoreDir), 0o700))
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
	f.must(os.WriteFile(first.Path(snapshotEntry), nil, 0o600))
	if _, err := openDirectory(dir); err == nil {
		t.Error("a locked directory was accepted")
	}
	f.must(first.Close())
	second, err := openDirectory(dir)
	f.must(err)
	defer second.Close()
	f.must(second.Clear())
	if entries, err := os.ReadDir(second.Path("")); err != nil || len(entries) != 0 {
		t.Errorf("got %v, %v; want an empty %s", entries, err, datadir.UnfinishedMigration)
	}
}

func TestDirectoryIsMarkedBeforeTheSourceIsContacted(t *testing.T) {
	for _, dir := range []string{t.TempDir(), t.TempDir() + "/missing/too/"} {
		if _, err := Run(t.Context(), Config{DataDir: dir}); err == nil {
			t.Fatal("a migration without endpoints succeeded")
		}
		if _, err := os.Stat(filepath.Join(dir, datadir.UnfinishedMigration)); err != nil {
			t.Error(err)
		}
	}
}
