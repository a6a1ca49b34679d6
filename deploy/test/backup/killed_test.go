package backup

import (
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// Each restore blocks on its input, and is stopped as soon as its data directory exists.
func TestNoServerStartsOnAKilledRestore(t *testing.T) {
	tier.Slow.Require(t)
	t.Parallel()
	f := newFixture(t, harness.Compact)
	f.write(10)
	f.startBackup()
	revision := f.catchUp()
	pipe := filepath.Join(t.TempDir(), "pipe")
	f.must(syscall.Mkfifo(pipe, 0o600))
	silent := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
	defer silent.Close()
	fromSilent := []string{"backup", "restore", "--from=s3://backups?credentials=none&region=any&endpoint=" + silent.URL}

	for _, c := range []struct {
		args   []string
		signal syscall.Signal
	}{{fromSilent, syscall.SIGKILL}, {fromSilent, syscall.SIGTERM}, {[]string{"snapshot", "restore", pipe}, syscall.SIGKILL}} {
		root := t.TempDir()
		dir := memberDir(root)
		restore := exec.CommandContext(f.ctx, f.program, append(c.args, "--data-dir", dir)...)
		f.must(restore.Start())
		f.waitFor("the data directory", func() bool { _, err := os.Stat(dir); return err == nil })
		f.must(restore.Process.Signal(c.signal))
		if restore.Wait() == nil {
			t.Fatalf("%v succeeded", c)
		}
		for _, server := range [][]string{
			{"member", "--data-dir", dir},
			{"up", "--data-dir", filepath.Dir(dir)},
			{"stored", "--data-dir", filepath.Join(dir, "store"), "--listen", f.freeAddress(), "--member-consensus", f.freeAddress()},
			{"consensusd", "--data-dir", filepath.Join(dir, "consensus"), "--listen", f.freeAddress(), "--member", "name=default,peer=" + f.freeAddress()},
		} {
			if out, err := f.try(f.program, server...); err == nil || !strings.Contains(out, "unfinished restore") {
				t.Errorf("after %v, %s ended with %v:\n%s", c, server[0], err, out)
			}
		}
		f.run(f.program, "backup", "restore", "--from", f.target, "--data-dir", dir)
		f.compare(f.connect(f.startMember(harness.Compact, root), "", ""), revision, true)
	}
}
