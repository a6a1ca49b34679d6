package acceptance

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/etcdutl/v3/snapshot"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

func TestRestoredMembershipOverridesTheFlagsOfTheStart(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	quartet, ctx := quartetProgram(t), patientContext(t)
	s := &swap{t: t, target: startFresh(t, harness.Options{Kind: harness.Compact})}
	s.put("k", "saved")
	hashesAgree(t, s.target)
	file := saveSnapshot(t, s.target)
	s.put("k", "later")
	before, _ := s.identity()
	s.must(s.Halt(ctx))
	var cluster []string
	for _, m := range s.Members() {
		cluster = append(cluster, m.Name+"=http://"+m.Peer)
	}
	for _, m := range s.Members() {
		s.must(os.RemoveAll(s.DataDir(m.Name)))
		args := []string{"snapshot", "restore", file, "--data-dir", s.DataDir(m.Name), "--name", m.Name, "--initial-cluster", strings.Join(cluster, ","),
			"--initial-cluster-token", "harness", "--initial-advertise-peer-urls", "http://" + m.Peer, "--bump-revision", "100", "--mark-compacted"}
		if *engineFlag != "" {
			args = append(args, "--engine", firstEngine())
		}
		run(t, quartet, args...)
		s.must(s.RestartWith(m.Name, "--initial-cluster-state=existing", "--initial-cluster-token=other", "--initial-cluster="+cluster[0]))
	}
	s.must(s.WaitReady(ctx))
	s.wantValue("k", "saved")
	if after, _ := s.identity(); after != before {
		t.Errorf("the same URLs and token gave %s, and now give %s", before, after)
	}
}

func TestRestoreRefusesABadMembership(t *testing.T) {
	t.Parallel()
	file := writeEtcdDB(t, filepath.Join(t.TempDir(), "db"), etcdPut(2, "a", "1"))
	for flags, want := range map[string]string{
		"--name=a --initial-cluster=b=http://127.0.0.1:2380": `couldn't find local name "a"`,
		"--name=a --initial-cluster=a=http://127.0.0.1:1":    "--initial-advertise-peer-urls",
		"--initial-advertise-peer-urls=nonsense":             "--initial-advertise-peer-urls",
		"--name=a --members=3":                               "--members",
		"--mark-compacted --bump-revision=0":                 "--mark-compacted",
	} {
		dir := filepath.Join(t.TempDir(), "data")
		out := runRefused(t, quartetProgram(t), append([]string{"snapshot", "restore", file, "--skip-hash-check", "--data-dir", dir}, strings.Fields(flags)...)...)
		if _, err := os.Stat(filepath.Join(dir, "store")); !strings.Contains(out, want) || err == nil {
			t.Errorf("%s: the store exists (%v), or the message lacks %q: %s", flags, err, want, out)
		}
	}
}

func TestSnapshotStatus(t *testing.T) {
	t.Parallel()
	quartet := quartetProgram(t)
	s := &swap{t: t, target: startFresh(t, harness.Options{Kind: harness.Compact, Members: 1})}
	s.put("a", "1")
	s.put("a", "2")
	file := saveSnapshot(t, s.target)
	want, err := snapshot.NewV3(zap.NewNop()).Status(file)
	if err != nil || want.Version != "" || want.Revision != 3 || want.TotalKey != 1 {
		t.Fatalf("etcdutl shows %+v, %v", want, err)
	}
	var got snapshot.Status
	if err := json.Unmarshal([]byte(run(t, quartet, "snapshot", "status", "-w", "json", file)), &got); err != nil || got != want {
		t.Errorf("status %+v, %v; want %+v", got, err, want)
	}
	content, err := os.ReadFile(file)
	s.must(err)
	content[len(content)-1] ^= 1
	s.must(os.WriteFile(file, content, 0o600))
	if out := runRefused(t, quartet, "snapshot", "status", file); !strings.Contains(out, "checksum") {
		t.Errorf("a corrupt file: %s", out)
	}
}

func TestRestoredMemberStartsWithForceNewCluster(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	file := writeEtcdDB(t, filepath.Join(t.TempDir(), "db"), etcdPut(2, "k", "saved"))
	for _, flags := range [][]string{nil, {"--name=m1"}} {
		dir := t.TempDir()
		args := []string{"snapshot", "restore", file, "--skip-hash-check", "--data-dir", filepath.Join(dir, "data", "m1"), "--engine", firstEngine()}
		run(t, quartetProgram(t), append(args, flags...)...)
		s := &swap{t: t, target: startFresh(t, harness.Options{Kind: harness.Compact, Members: 1, Dir: dir, Args: []string{"--force-new-cluster"}})}
		s.wantValue("k", "saved")
	}
}

// The emptied member bootstraps epoch 1 with the IDs of the restored cluster, which has a later epoch.
func TestEmptiedMemberOfARestoredClusterExits(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	dir := t.TempDir()
	file := writeEtcdDB(t, filepath.Join(t.TempDir(), "db"), etcdPut(2, "k", "saved"))
	run(t, quartetProgram(t), "snapshot", "restore", file, "--skip-hash-check", "--data-dir", filepath.Join(dir, "data"), "--members=3",
		"--engine", firstEngine())
	s := &swap{t: t, target: startFresh(t, harness.Options{Kind: harness.Compact, Dir: dir})}
	s.waitAllStarted()
	s.kill("m1")
	s.must(os.RemoveAll(s.DataDir("m1")))
	s.must(s.Restart("m1"))
	for ctx := testContext(t); !strings.Contains(s.Log("m1"), "quartet member replace"); time.Sleep(10 * time.Millisecond) {
		s.must(ctx.Err())
	}
	s.client.SetEndpoints(s.Endpoints()[1:]...)
	s.wantValue("k", "saved")
}
