package acceptance

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

// restoreValue restores a snapshot whose only key has a value.
func restoreValue(t *testing.T, dir, value string, flags ...string) {
	t.Helper()
	file := writeEtcdDB(t, filepath.Join(t.TempDir(), "db"), etcdPut(2, "k", value))
	args := []string{"snapshot", "restore", file, "--skip-hash-check", "--data-dir", dir, "--engine", firstEngine()}
	run(t, quartetProgram(t), append(args, flags...)...)
}

func TestRestoredStoreBesideAnotherLogIsReplaced(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	for _, log := range []string{"began empty", "another restore"} {
		t.Run(log, func(t *testing.T) {
			t.Parallel()
			dir, foreign := t.TempDir(), t.TempDir()
			if log == "another restore" {
				restoreValue(t, filepath.Join(dir, "data"), "first", "--members=3")
			}
			s := &swap{t: t, target: startFresh(t, harness.Options{Kind: harness.Compact, Dir: dir})}
			s.waitAllStarted()
			s.put("other", "written")
			s.kill("m1")
			restoreValue(t, foreign, "foreign")
			store := filepath.Join(s.DataDir("m1"), "store")
			s.must(os.RemoveAll(store))
			s.must(os.Rename(filepath.Join(foreign, "store"), store))
			s.must(s.Restart("m1"))
			waitLogged(t, s.target, "m1", "but its member's Raft log began with")
			waitLogged(t, s.target, "m1", "state transfer finished")
			wantValue(t, s.target, s.Endpoints()[0], "other", "written")
			hashesAgree(t, s.target)
			kept, err := filepath.Glob(filepath.Join(store, "*.kept-*"))
			if err != nil || len(kept) != 1 {
				t.Errorf("the kept stores are %q, %v", kept, err)
			}
		})
	}
}
