package healing

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestCopyOfADataDirectoryLeavesTheLogUnchanged(t *testing.T) {
	tier.Release.Require(t)
	f, all := plan(t, 1)
	m := all[0]
	wal, copied := filepath.Join(f.Dir(), "wal"), filepath.Join(f.Dir(), "copy")
	f.form(all, "--wal-dir="+wal)
	m.stop()
	f.must(exec.Command("cp", "-a", m.dir, copied).Run())
	requireUnchanged := f.recordFiles(wal)
	const refusal = "needs a copy of the log"

	for _, flag := range []string{"--wal-dir=" + wal, "--wal-dir=" + wal + "2", selfHeal} {
		m.start("--data-dir="+copied, force, flag)
		m.awaitFailure(refusal)
	}
	for _, args := range [][]string{{"log", "inspect"}, {"log", "repair", "--accept-loss"}, {"member", "recover", force}} {
		for _, dir := range []string{copied, filepath.Join(copied, "consensus")} {
			_, err := f.Quartet(t.Context(), append(args, "--data-dir="+dir)...)
			f.must(expect(err != nil && strings.Contains(err.Error(), refusal), "%v on %s returned %v", args, dir, err))
		}
	}
	out, err := f.Quartet(t.Context(), "store", "salvage", filepath.Join(f.Dir(), "salvaged.db"), "--data-dir="+filepath.Join(copied, "store"))
	f.must(expect(err == nil && strings.Contains(out, refusal), "the salvage returned %v and printed %s", err, out))

	// The first remedy gives the copy its own log.
	f.must(exec.Command("cp", "-a", wal, wal+"2").Run())
	m.start("--data-dir="+copied, force, "--wal-dir="+wal+"2")
	m.awaitValue(original)
	m.put(key, abandoned)
	m.stop()
	requireUnchanged()

	// The second remedy completes a move.
	moved := filepath.Join(f.Dir(), "moved")
	f.must(exec.Command("cp", "-a", m.dir, moved).Run())
	f.must(os.Remove(filepath.Join(m.dir, "consensus")))
	m.start("--data-dir="+moved, "--wal-dir="+wal)
	f.awaitHealthy(all, original)
	m.stop()
	m.start("--wal-dir=" + wal)
	m.awaitFailure(refusal)
}
