package install

import (
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestPlaceholderLeavesOtherFilesAlone(t *testing.T) {
	for name, files := range map[string]fstest.MapFS{
		"a database":       {"member/snap/db": {Data: make([]byte, len(datadir.Placeholder))}},
		"only a WAL":       {"member/wal/0.wal": {}},
		"a WAL beside it":  {"member/snap/db": {Data: []byte(datadir.Placeholder)}, "member/wal/0.wal": {}},
		"a file beside it": {"member/snap/db": {Data: []byte(datadir.Placeholder)}, "member/snap/1.snap.db": {}},
	} {
		dir := t.TempDir()
		must(t, os.CopyFS(dir, files))
		must(t, WritePlaceholder(filesys.OS(), dir))
		must(t, RemovePlaceholder(filesys.OS(), dir))
		for path, file := range files {
			if got, err := os.ReadFile(filepath.Join(dir, path)); err != nil || string(got) != string(file.Data) {
				t.Errorf("%s: %s holds %q, %v", name, path, got, err)
			}
		}
		if (datadir.Layout{}).Check(dir) == nil {
			t.Errorf("%s: the directory counts as empty", name)
		}
	}
}

func TestPlaceholderIsWrittenAfterAKillOrADeletion(t *testing.T) {
	dir := t.TempDir()
	must(t, os.CopyFS(dir, fstest.MapFS{datadir.PlaceholderTemp + "/snap/db.new": {Data: []byte("This")}}))
	must(t, datadir.Layout{}.Check(dir))
	for range 2 {
		must(t, WritePlaceholder(filesys.OS(), dir))
		if !datadir.HasPlaceholder(dir) {
			t.Fatal("no placeholder")
		}
		must(t, datadir.Layout{Shared: true}.Check(dir))
		if (datadir.Layout{}).Check(dir) == nil {
			t.Error("a separate daemon would start empty beside the placeholder")
		}
		must(t, os.Remove(filepath.Join(dir, "member", "snap", "db")))
	}
}
