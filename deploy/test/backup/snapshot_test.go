package backup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestSnapshotSaveSkipsACutOffMember(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	f := newFixture(t, harness.Compact)
	c, err := harness.Start(f.ctx, harness.Options{Kind: harness.Compact, Members: 3, Binaries: binaries, Dir: f.t.TempDir()})
	f.must(err)
	defer c.Close()
	endpoints := c.Endpoints()
	put := func(endpoint, value string) {
		client, err := c.Client(endpoint)
		f.must(err)
		defer client.Close()
		f.waitFor("a put", func() bool {
			_, err := client.Put(f.ctx, "key", value)
			return err == nil
		})
	}
	file := filepath.Join(f.t.TempDir(), "saved.db")
	save := func(endpoints []string, flags ...string) (string, error) {
		return f.try(f.program, append([]string{"snapshot", "save", file, "--endpoints", strings.Join(endpoints, ",")}, flags...)...)
	}
	holds := func(value string) bool {
		data, err := os.ReadFile(file)
		f.must(err)
		return strings.Contains(string(data), value)
	}
	put(endpoints[0], "written-early")
	f.must(c.Terminate(f.ctx, "m1"))
	put(endpoints[1], "written-late")
	f.must(c.RestartWith("m1", "--listen-peer-urls", "http://"+f.freeAddress()))

	f.waitFor("the rescue of the cut-off member's data", func() bool {
		_, err := save(endpoints[:1], "--accept-stale")
		return err == nil
	})
	if !holds("written-early") || holds("written-late") {
		f.t.Fatal("the snapshot is not that of the cut-off member")
	}
	if out, err := save(endpoints[:1]); err == nil || !strings.Contains(out, "--accept-stale") {
		f.t.Fatalf("the command ended with %v:\n%s", err, out)
	}
	if out, err := save([]string{f.freeAddress()}); err == nil || strings.Contains(out, "--accept-stale") {
		f.t.Fatalf("at a closed port, the command ended with %v:\n%s", err, out)
	}
	if out, err := save(endpoints); err != nil || !holds("written-late") {
		f.t.Fatalf("the snapshot lacks an acknowledged write: %v\n%s", err, out)
	}
}
