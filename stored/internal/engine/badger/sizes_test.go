package badger

import (
	"os"
	"path/filepath"
	"testing"
)

func TestSizeExaminesOnlyFilesWithRows(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"000001.sst", "000001.vlog", "MANIFEST", "DISCARD"} {
		err := os.WriteFile(filepath.Join(dir, name), make([]byte, 5000), 0o600)
		if err != nil {
			t.Fatal(err)
		}
	}
	got := directoryBytes(dir)
	if got != 5000 {
		t.Errorf("got %d bytes, want the 5000 of the table", got)
	}
}
