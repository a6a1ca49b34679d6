package cli

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

func TestSetAsideKeepsEachCopy(t *testing.T) {
	dir := t.TempDir()
	for second, member := range []string{"first", "", "second"} {
		if member != "" {
			if err := os.MkdirAll(filepath.Join(dir, "log", member), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		if err := setAsideData(dir, time.Unix(int64(second), 0)); err != nil {
			t.Fatal(err)
		}
	}
	top, _ := fs.Glob(os.DirFS(dir), "*") // the patterns are valid
	got, _ := fs.Glob(os.DirFS(dir), "*/*/*")
	want := []string{"restore.replaced-19700101T000000.000Z/log/first", "restore.replaced-19700101T000002.000Z/log/second"}
	if !slices.Equal(got, want) || len(top) != len(want) {
		t.Errorf("the directory has %s, with %s; want %s", top, got, want)
	}
}
