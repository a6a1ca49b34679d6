package cli

import (
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/datadir"
)

func TestMigrateRefusesBadFlags(t *testing.T) {
	// The variable must not select the cluster to freeze.
	t.Setenv("QUARTET_ENDPOINTS", "unix://"+filepath.Join(t.TempDir(), "socket"))
	dir := filepath.Join(t.TempDir(), "data")
	for args, want := range map[string]string{
		"cut-over":                       "--from-endpoints is required",
		"abort":                          "--from-endpoints is required",
		"--data-dir DIR":                 "--from-endpoints is required",
		"--name m1":                      "--data-dir is required",
		"--data-dir DIR --engine memory": "--engine=memory",
		"--data-dir DIR --initial-cluster m2=http://127.0.0.1:1": "initial cluster",
		"cutover": "unknown command",
	} {
		root := command()
		root.SetOut(io.Discard)
		root.SetArgs(strings.Fields("migrate " + strings.ReplaceAll(args, "DIR", dir)))
		if err := root.Execute(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", args, err, want)
		}
	}
	if datadir.CheckFinished(dir) == nil {
		t.Error("a member would start empty after a refused command")
	}
}
