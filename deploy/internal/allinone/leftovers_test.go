package allinone

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
)

func TestLeftoversPreventAnEmptyCluster(t *testing.T) {
	for entry, want := range map[string]string{
		"placeholder.found": "is not a backup",
		"restore.tmp":       "unfinished restore",
		"etcd.original-1":   "without the writes since the import",
	} {
		m := &member{Config: etcdflags.Config{DataDir: t.TempDir()}}
		if m.backup() != nil {
			t.Fatal("a new member cannot form a cluster")
		}
		if err := os.Mkdir(filepath.Join(m.DataDir, entry), 0o700); err != nil {
			t.Fatal(err)
		}
		if m.backup() == nil {
			t.Fatalf("%s is ignored", entry)
		}
		if _, err := m.backup().Exists(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", entry, err)
		}
	}
}
