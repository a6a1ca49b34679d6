package acceptance

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// otherSeed is part of the message that a member logs when a peer began with different data.
const otherSeed = "restored or imported from different data"

// wantNoAnswer checks that an endpoint does not even serve a serializable read.
func wantNoAnswer(t *testing.T, tg *target, endpoint string) {
	t.Helper()
	client, err := tg.Client(endpoint)
	noError(t, err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if got, err := client.Get(ctx, "k", clientv3.WithSerializable()); err == nil {
		t.Errorf("%s serves %v", endpoint, got.Kvs)
	}
}

func moveDataAside(t *testing.T, dataDir string) {
	t.Helper()
	aside := t.TempDir()
	for _, name := range []string{"consensus", "store"} {
		if err := os.Rename(filepath.Join(dataDir, name), filepath.Join(aside, name)); !errors.Is(err, fs.ErrNotExist) {
			noError(t, err)
		}
	}
}

func TestMemberRestoredFromOtherDataIsRefused(t *testing.T) {
	dependsOnEngine(t)
	requireTargets(t, harness.Compact)
	t.Parallel()
	right := writeEtcdDB(t, filepath.Join(t.TempDir(), "db"), etcdPut(2, "k", "right"))
	wrong := writeEtcdDB(t, filepath.Join(t.TempDir(), "db"), etcdPut(2, "k", "wrong"))
	tg := startFresh(t, harness.Options{Kind: harness.Compact})
	killAll(t, tg, "m1", "m2", "m3")
	restore := func(member string, args ...string) {
		noError(t, os.RemoveAll(tg.DataDir(member)))
		mustQuartet(t, tg, append([]string{"snapshot", "restore", "--skip-hash-check", "--data-dir", tg.DataDir(member),
			"--engine", firstEngine()}, args...)...)
		restartAll(t, tg, member)
	}
	restore("m1", wrong)
	restore("m2", right)
	waitLogged(t, tg, "m1", otherSeed)
	restore("m3", right, "--bump-revision=5")
	waitLogged(t, tg, "m3", otherSeed)
	wantNoAnswer(t, tg, tg.Endpoints()[0])
	for _, member := range []string{"m3", "m1"} {
		killAll(t, tg, member)
		restore(member, right)
	}
	for _, endpoint := range tg.Endpoints() {
		wantValue(t, tg, endpoint, "k", "right")
	}
}

func TestEtcdDataOfAnAbandonedImportIsRefused(t *testing.T) {
	tier.Etcd.Require(t)
	onEtcd(t, harness.Options{}, func(t *testing.T, s *swap) {
		s.put("k", "abandoned")
		hashesAgree(t, s.target)
		s.kill("m1", "m2", "m3")

		// Two members import. The long timeout keeps them from electing a leader.
		slow := filepath.Join(t.TempDir(), "slow")
		s.must(os.WriteFile(slow, []byte("#!/bin/sh\nexec "+s.quartet+` "$@" --election-timeout=50000`), 0o700))
		for _, name := range []string{"m1", "m2"} {
			s.must(s.RestartAs(name, slow))
		}
		for _, name := range []string{"m1", "m2"} {
			waitLogged(t, s.target, name, "To go back to etcd")
		}
		s.kill("m1", "m2")
		source, other, endpoint := "m1", "m2", s.Endpoints()[0]
		if strings.Contains(s.Log("m2"), "imported etcd's data") {
			source, other, endpoint = "m2", "m1", s.Endpoints()[1]
		}

		// The source stays down while the others go back to etcd.
		moveDataAside(t, s.DataDir(other))
		s.start(s.etcd, other, "m3")
		putAt(t, s.target, s.Endpoints()[2], "k", "acknowledged")
		s.kill(other, "m3")

		s.must(s.RestartAs(source, s.quartet))
		s.start(s.quartet, other, "m3")
		waitLogged(t, s.target, source, otherSeed)
		wantNoAnswer(t, s.target, endpoint)

		s.kill(source)
		moveDataAside(t, s.DataDir(source))
		s.start(s.quartet, source)
		for _, endpoint := range s.Endpoints() {
			wantValue(t, s.target, endpoint, "k", "acknowledged")
		}
		hashesAgree(t, s.target)
	})
}
