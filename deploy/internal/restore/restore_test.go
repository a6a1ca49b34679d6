package restore

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/install"
)

func TestReplaceMovesOnlyTheLogOfItsOwnDataDirectory(t *testing.T) {
	for owner, moved := range map[string]bool{"member": true, "another member": false} {
		t.Run(owner, func(t *testing.T) {
			data := t.TempDir()
			wal := t.TempDir()
			link := filepath.Join(data, install.LogDir)
			log := filepath.Join(wal, install.LogDir)
			segment := filepath.Join(log, "0000000000000001.seg")
			err := errors.Join(
				os.Mkdir(log, 0o700),
				os.WriteFile(segment, nil, 0o600),
				os.Symlink(log, link),
				os.WriteFile(log+".owner", []byte("member"), 0o600),
				os.WriteFile(link+".owner", []byte(owner), 0o600),
			)
			if err != nil {
				t.Fatal(err)
			}
			err = Options{Replace: true}.fill(t.Context(), []install.Target{{Dir: link, Part: install.LogDir}}, func(work []*install.Work) error {
				return os.Mkdir(work[0].Path(install.LogDir), 0o700)
			})
			_, gone := os.Stat(segment)
			if (err == nil) != moved || (gone != nil) != moved {
				t.Errorf("the restore returned %v, and the old segment's status is %v; want moved=%t", err, gone, moved)
			}
		})
	}
}
