package supervision

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"go.etcd.io/etcd/etcdutl/v3/snapshot"
	"go.uber.org/zap"

	"github.com/quartet-kv/quartet/services/lib/datadir"
)

func TestPlaceholderFollowsTheData(t *testing.T) {
	t.Parallel()
	dir, flags := t.TempDir(), members(t, 1, "http")[0]
	data := filepath.Join(dir, "m0.etcd")
	db := filepath.Join(data, "member", "snap", "db")
	want := func(exists bool, when string) {
		t.Helper()
		if _, err := os.Stat(db); (err == nil) != exists {
			t.Fatalf("member/snap/db %s: %v", when, err)
		}
	}
	remove := func(names ...string) {
		for _, name := range names {
			must(t, os.RemoveAll(filepath.Join(data, name)))
		}
	}
	serve := func(more ...string) *server {
		s := start(t, dir, member(flags, more...)...)
		s.expect("READY=1")
		return s
	}

	s := serve("--self-heal")
	must(t, start(t, dir, program, "snapshot", "save", "saved.db", "--endpoints="+clientURL(flags)).Wait(t.Context()))
	s.Kill()
	want(true, "after the first start")
	if _, err := snapshot.NewV3(zap.NewNop()).Status(db); err == nil {
		t.Error("etcdutl takes the placeholder for a database")
	}
	start(t, dir, program, "snapshot", "restore", db, "--skip-hash-check").waitForOutput("holds no data")

	// A copy of the whole directory starts. A copy of "member" is refused, even one from the latest run.
	refused := func(want string, more ...string) {
		t.Helper()
		s := start(t, dir, member(flags, more...)...)
		s.waitForOutput(want)
		s.Kill()
	}
	whole, copied := filepath.Join(dir, "whole"), filepath.Join(dir, "member")
	must(t, os.Rename(data, whole))
	must(t, os.CopyFS(data, os.DirFS(whole)))
	s = serve()
	must(t, os.CopyFS(copied, os.DirFS(filepath.Join(data, "member"))))
	stop(s)
	remove("member")
	must(t, os.Rename(copied, filepath.Join(data, "member")))
	refused("restores nothing")

	must(t, os.Rename(filepath.Join(data, "member"), copied))
	stop(serve())
	remove(".")
	must(t, os.CopyFS(filepath.Join(data, "member"), os.DirFS(copied)))
	for _, heal := range []string{"false", "true", "true", "false"} { // a member that waits creates an empty store
		refused("is not a backup", "--self-heal="+heal)
	}
	remove(".")
	stop(serve())

	remove("member") // as in a directory of release 0.2.0
	stop(serve())
	want(true, "in an existing directory")

	remove("consensus", "store", "etcd-import.json")
	for range 2 { // beside a placeholder, and then in a new directory
		must(t, start(t, dir, program, "snapshot", "restore", "saved.db", "--data-dir="+data).Wait(t.Context()))
		want(true, "after a restore")
		remove(".")
	}

	must(t, os.Mkdir(data, 0o700))
	must(t, os.WriteFile(filepath.Join(data, datadir.PlaceholderTemp), nil, 0o600)) // makes the write fail
	serve().waitForOutput("updating the placeholder member/snap/db failed")
}

// TestCopyOfTheSameRun copies "member" or the whole data directory while the member runs, and then kills the member.
func TestCopyOfTheSameRun(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		whileRunning, afterKill string
		refused                 bool
	}{
		"member is deleted and copied back":    {"cp -Rp m0.etcd/member copy", "rm -r m0.etcd/member; cp -Rp copy m0.etcd/member", true},
		"member is replaced while it runs":     {"cp -R m0.etcd/member copy; mv m0.etcd/member old; mv copy m0.etcd/member", "", true},
		"member is extracted over itself":      {"tar -C m0.etcd -cf copy member", "tar -C m0.etcd -xf copy", true},
		"only the placeholder is put back":     {"cp m0.etcd/member/snap/db copy", "mv copy m0.etcd/member/snap/db", true},
		"the placeholder is deleted":           {"", "rm m0.etcd/member/snap/db", false},
		"member is only copied":                {"cp -Rp m0.etcd/member copy", "", false},
		"member is moved away and back":        {"", "mv m0.etcd/member old; mv old m0.etcd/member", false},
		"all is copied with its hard links":    {"", "tar -cf copy m0.etcd; rm -r m0.etcd; tar -xf copy", false},
		"all is copied without its hard links": {"", "mv m0.etcd old; cp -R old m0.etcd", false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			command := member(members(t, 1, "http")[0])
			shell := func(script string) {
				cmd := exec.Command("sh", "-ec", script)
				cmd.Dir = dir
				must(t, cmd.Run())
			}
			s := start(t, dir, command...)
			s.expect("READY=1")
			shell(c.whileRunning)
			s.Kill()
			shell(c.afterKill)
			if c.refused {
				s = start(t, dir, command...)
				s.waitForOutput("m0.etcd/member away")
				s.Kill()
				shell("mv m0.etcd/member away")
			}
			for range 2 { // the second start sees the records of the first
				s = start(t, dir, command...)
				s.expect("READY=1")
				s.Kill()
			}
			shell("grep placeholder m0.etcd/member/snap/db")
		})
	}
}
