package install

import (
	"os"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

func TestCommandDoesNotCommitAPart(t *testing.T) {
	for _, kind := range []Kind{Restore, Migration} {
		for _, only := range installed {
			dir := t.TempDir()
			w, err := Stage(filesys.OS(), dir, kind)
			if err != nil {
				t.Fatal(err)
			}
			defer w.Close()
			if err := os.Mkdir(w.Path(only), filesys.DirMode); err != nil {
				t.Fatal(err)
			}
			if err := w.Commit(); err == nil || datadir.CheckFinished(dir) == nil {
				t.Errorf("%s with only %q: Commit returned %v, want an error and an unfinished directory", kind, only, err)
			}
		}
	}
}
