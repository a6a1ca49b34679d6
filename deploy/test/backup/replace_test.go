package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// replace restores into the store and the log of the stopped source, and returns the command's output.
func (f *fixture) replace(args ...string) string {
	f.t.Helper()
	data := f.source.DataDir("m1")
	return f.run(f.program, append(args, "--replace", "--store-dir", filepath.Join(data, "store"), "--consensus-dir", filepath.Join(data, "consensus"))...)
}

// serveOnce starts the source, writes a key, kills the source, and returns the revision of the write.
func (f *fixture) serveOnce() int64 {
	f.t.Helper()
	f.must(f.source.Launch(f.ctx))
	put, err := f.connect(f.source, "", "").Put(f.ctx, "served", "")
	f.must(err)
	f.must(f.source.Kill(f.ctx, "m1"))
	return put.Header.Revision
}

func TestRestoreContinuesAboveTheReplacedData(t *testing.T) {
	tier.Slow.Require(t)
	t.Parallel()
	f := newFixture(t, harness.Compact)
	f.startBackup()
	f.write(5)
	saved := f.catchUp()
	f.stopBackup()
	file := filepath.Join(t.TempDir(), "saved.db")
	f.run(f.program, "snapshot", "save", file, "--endpoints", f.source.Endpoints()[0])
	f.must(f.source.Kill(f.ctx, "m1"))
	snapshot := []string{"snapshot", "restore", file}

	for i, step := range []struct {
		args []string
		runs int
	}{
		{snapshot, 1},
		{snapshot, 3}, // a restore that has not served does not count, or the other members would get another revision
		{[]string{"backup", "restore", "--from", f.target}, 1},
	} {
		for range step.runs {
			out := f.replace(step.args...)
			if strings.Contains(out, "warning") {
				t.Errorf("restore %d warns without a risk:\n%s", i+1, out)
			}
		}
		got := f.serveOnce()
		want := saved + int64(i+1)*1_000_000_000 + 1
		if got != want {
			t.Fatalf("the first write after restore %d has the revision %d, want %d", i+1, got, want)
		}
	}
	out := f.replace(append(snapshot, "--bump-revision=1000")...)
	if !strings.Contains(out, "watchers can miss changes") || !strings.Contains(out, "--bump-revision=4000000000") {
		t.Errorf("a restore that lowers the revision does not warn with the sufficient bump:\n%s", out)
	}
	out = f.replace(snapshot...)
	if !strings.Contains(out, "watchers can miss changes") {
		t.Errorf("the next restore, which sees only the lowered revision, does not warn:\n%s", out)
	}
}

func TestRestoreRefusesTheChainOfAnEmptyCluster(t *testing.T) {
	tier.Slow.Require(t)
	t.Parallel()
	f := newFixture(t, harness.Compact)
	f.startBackup()
	const keys = 3
	for i := range keys {
		f.ok(f.client.Put(f.ctx, fmt.Sprint("precious/", i), ""))
	}
	f.record()
	lost := f.catchUp()
	f.stopBackup()
	f.must(f.source.Kill(f.ctx, "m1"))
	f.must(os.RemoveAll(f.source.DataDir("m1")))
	f.must(f.source.Launch(f.ctx))
	f.restartBackup()
	f.waitFor("the empty cluster has a chain", func() bool { return len(f.chains()) == 2 })
	f.stopBackup()

	lines := strings.Split(strings.TrimSpace(f.checkRefused()), "\n")
	chains := f.chains()
	for i, count := range []int{keys, 0} {
		line := lines[len(lines)-len(chains)+i]
		if !strings.Contains(line, chains[i]) || !strings.HasSuffix(line, fmt.Sprint("keys: ", count)) {
			t.Errorf("got %q, want %s with %d keys", line, chains[i], count)
		}
	}
	f.checkVerifyFails("the newest chain does not continue an older one")
	f.checkVerifyFails("keys: 3", "--temp-dir", t.TempDir())
	f.checkRestore(lost, "--chain=1")
}
