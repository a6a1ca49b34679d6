package backup

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

var (
	trioNames = []string{"m1", "m2", "m3"}
	voterRole = regexp.MustCompile(`"role":\s*"(leader|follower)"`)
)

// trio is a cluster of three members that heal themselves.
type trio struct {
	*fixture
	*harness.Cluster
	server string // the program that restarts a member
}

func (f *fixture) startTrio(kind harness.Kind, env ...string) trio {
	c, err := harness.Start(f.ctx, harness.Options{Kind: kind, Binaries: binaries, Env: append(env, "QUARTET_MEMBER_SELF_HEAL=true")})
	f.must(err)
	f.t.Cleanup(func() {
		if f.t.Failed() {
			f.t.Log(c.LogTails(20))
		}
		f.must(c.Close())
	})
	return trio{f, c, f.program}
}

// wipe kills members and removes their logs and stores.
func (c trio) wipe(names ...string) {
	for _, name := range names {
		c.must(c.Kill(c.ctx, name))
		c.must(os.RemoveAll(filepath.Join(c.DataDir(name), "consensus")))
		c.must(os.RemoveAll(filepath.Join(c.DataDir(name), "store")))
	}
}

func (c trio) startAll() {
	for _, name := range trioNames {
		c.must(c.RestartAs(name, c.server))
	}
}

func (c trio) waitForStatus(text string, endpoints ...string) {
	c.t.Helper()
	c.waitFor("the status "+text, func() bool {
		out, _ := c.try(c.program, "status", "--endpoints", strings.Join(endpoints, ","))
		return strings.Contains(strings.ReplaceAll(out, "\n  ", " "), text) // the status wraps long lines
	})
}

func (c trio) waitForVoters() {
	c.t.Helper()
	c.must(c.WaitReady(c.ctx))
	c.waitFor("three voters", func() bool {
		out, _ := c.try(c.program, "status", "-w", "json", "--endpoints", c.Endpoints()[0])
		return len(voterRole.FindAllString(out, -1)) == len(trioNames)
	})
}

func (c trio) checkProbesWhileWaiting(endpoint string) {
	for path, want := range map[string]struct {
		code int
		text string
	}{
		"/livez": {200, "ok"}, "/readyz": {503, "no Raft log"}, "/health": {503, `"health":"false"`},
		"/metrics": {200, `quartet_consensusd_repair_blocked{daemon="consensusd"} 1`},
	} {
		resp, err := (&http.Client{Timeout: waitTimeout}).Get("http://" + strings.TrimPrefix(endpoint, "http://") + path)
		c.must(err)
		body, err := io.ReadAll(resp.Body)
		c.must(err)
		c.must(resp.Body.Close())
		if resp.StatusCode != want.code || !strings.Contains(string(body), want.text) {
			c.t.Errorf("%s: status %d, body %.300q; want %v", path, resp.StatusCode, body, want)
		}
	}
}

func TestEmptyMembersRestoreTheBackup(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	f := newFixture(t, harness.Compact)
	f.write(30)
	f.startBackup()
	f.write(30)
	revision := f.catchUp()
	f.stopBackup()

	location := t.TempDir()
	c := f.startTrio(harness.Compact, "QUARTET_MEMBER_RESTORE_FROM="+location)
	c.wipe(trioNames...)
	f.must(os.Remove(location))
	c.startAll()
	c.waitForStatus("mount the directory of --restore-from", c.Endpoints()...)

	bases, err := filepath.Glob(filepath.Join(f.target, "*", "bases"))
	f.must(err)
	f.must(os.Rename(bases[0], bases[0]+".away"))
	f.must(os.Symlink(f.target, location))
	c.waitForStatus("restoring the backup failed", c.Endpoints()...)
	for _, endpoint := range c.Endpoints() {
		c.checkProbesWhileWaiting(endpoint)
	}

	for _, name := range trioNames {
		f.must(c.Kill(f.ctx, name))
		f.must(os.MkdirAll(filepath.Join(c.DataDir(name), "restore.tmp", "store"), 0o700)) // as after a kill during the download
	}
	f.must(os.Rename(bases[0]+".away", bases[0]))
	c.startAll()
	c.waitForVoters()
	f.compare(f.connect(c.Cluster, "", ""), revision, true)
	usersTime := regexp.MustCompile(`users_and_roles_as_of\W+` + f.list()[0].FirstTime)
	if !slices.ContainsFunc(trioNames, func(name string) bool { return usersTime.MatchString(c.Log(name)) }) {
		t.Errorf("no member has logged %s", usersTime)
	}
}

func TestStartCompletesCommittedRestore(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	f := newFixture(t, harness.Compact)
	f.write(20)
	f.startBackup()
	for _, moved := range [][]string{nil, {"store"}, {"store", "consensus"}} {
		dir := t.TempDir()
		committed := filepath.Join(memberDir(dir), "restore.ready")
		f.run(f.program, "backup", "restore", "--from", f.target, "--data-dir", committed, toRevision(f.stored))
		for _, name := range moved {
			f.must(os.Rename(filepath.Join(committed, name), filepath.Join(memberDir(dir), name)))
		}
		f.compare(f.connect(f.startMember(harness.Compact, dir), "", ""), f.stored, true)
	}
}

func TestClientAvoidsWaitingMember(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	c := newFixture(t, harness.Compact).startTrio(harness.Compact)
	c.wipe("m3")
	c.must(c.RestartWith("m3", "--repairs-per-day=0"))
	c.waitForStatus("the leader has not admitted this member", c.Endpoints()[2])
	c.checkProbesWhileWaiting(c.Endpoints()[2])
	client := c.connect(c.Cluster, "", "")
	for i := range 100 {
		c.ok(client.Put(c.ctx, "key", fmt.Sprint(i)))
	}
}

// checkKeyEverywhere writes a key through m2, and reads it and the key "kept" through every member.
func (c trio) checkKeyEverywhere(key string) {
	c.t.Helper()
	c.waitForVoters()
	for _, i := range []int{1, 0, 2} {
		client, err := c.Client(c.Endpoints()[i])
		c.must(err)
		if i == 1 {
			c.ok(client.Put(c.ctx, key, ""))
		}
		for _, key := range []string{key, "kept"} {
			if got, err := client.Get(c.ctx, key); err != nil || got.Count != 1 {
				c.t.Fatalf("%s lacks the key %q (error: %v)", trioNames[i], key, err)
			}
		}
		c.must(client.Close())
	}
}

func TestForceNewClusterLeftOnKeepsTheCluster(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	c := newFixture(t, harness.Compact).startTrio(harness.Compact)
	c.checkKeyEverywhere("kept")
	c.wipe("m2", "m3")
	c.must(c.Restart("m2"))
	c.must(c.Restart("m3"))
	c.waitForStatus("--force-new-cluster", c.Endpoints()[1:]...)
	for _, key := range []string{"forced", "left on"} {
		c.must(c.Terminate(c.ctx, "m1"))
		c.must(c.RestartWith("m1", "--force-new-cluster"))
		c.checkKeyEverywhere(key)
	}
}

func TestImportedMembersHeal(t *testing.T) {
	tier.Etcd.Require(t)
	t.Parallel()
	c := newFixture(t, harness.Compact).startTrio(harness.Etcd34)
	c.server = filepath.Join(t.TempDir(), "etcd")
	c.must(os.Symlink(c.program, c.server))
	for _, name := range trioNames {
		c.must(c.Kill(c.ctx, name))
	}
	c.startAll()
	c.checkKeyEverywhere("kept")
	truncateRecord := func(name string) { c.must(os.Truncate(filepath.Join(c.DataDir(name), "etcd-import.json"), 9)) }
	for i, damage := range []func(string){
		func(name string) { c.wipe(name) },
		func(name string) { c.wipe(name); truncateRecord(name) },
		func(name string) { c.must(c.Kill(c.ctx, name)); truncateRecord(name) },
		func(name string) {
			c.wipe(name)
			truncateRecord(name)
			c.must(os.RemoveAll(filepath.Join(c.DataDir(name), "member")))
		},
	} {
		name := trioNames[i%len(trioNames)]
		damage(name)
		c.must(c.RestartAs(name, c.server))
		c.checkKeyEverywhere(fmt.Sprint(i))
	}
	c.wipe(trioNames...)
	c.startAll()
	c.waitForStatus("without the writes since the import", c.Endpoints()...)
}

// With --discovery-srv, a member with a log has no member list, so it learns its peers only from their connections.
func TestCorruptLogHealsWithoutMemberList(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	c := newFixture(t, harness.Compact).startTrio(harness.Compact)
	c.checkKeyEverywhere("kept")
	c.must(c.Kill(c.ctx, "m3"))
	segments, err := filepath.Glob(filepath.Join(c.DataDir("m3"), "consensus", "*.seg"))
	c.must(err)
	c.must(os.WriteFile(segments[0], []byte(strings.Repeat("corrupt", 1000)), 0o600))
	c.must(c.RestartWith("m3", "--initial-cluster="))
	c.checkKeyEverywhere("healed")
}
