package backup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// saveSource saves the source's state, and returns a function that takes the stopped source back to that state.
func (f *fixture) saveSource() (restore func()) {
	saved, data := filepath.Join(f.t.TempDir(), "saved"), f.source.DataDir("m1")
	peer := "http://" + f.source.Members()[0].Peer
	// With the harness's membership, the restored source has the same cluster ID.
	args := []string{"snapshot", "restore", saved, "--data-dir", data, "--name=m1", "--initial-cluster=m1=" + peer,
		"--initial-advertise-peer-urls=" + peer, "--initial-cluster-token=harness"}
	if f.source.Kind() == harness.Etcd37 { // the tests have no etcdutl, so they copy the data directory
		f.must(f.source.Terminate(f.ctx, "m1"))
		f.must(os.CopyFS(saved, os.DirFS(data)))
		f.must(f.source.Launch(f.ctx))
	} else {
		f.run(f.program, "snapshot", "save", saved, "--endpoints", f.source.Endpoints()[0])
	}
	return func() {
		f.must(os.RemoveAll(data))
		switch f.source.Kind() {
		case harness.Etcd37:
			f.must(os.Rename(saved, data))
		case harness.Etcd34:
			f.run("etcdctl", args...)
		default:
			f.run(f.program, append(args, unbumped)...)
		}
	}
}

// The source loses revisions and uses their numbers again. A backup that continued its chain would mix two histories.
func TestSourceRestoredFromOlderState(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	for name, backupSeesIt := range map[string]bool{"while the backup runs": true, "and overtakes the stopped backup": false} {
		t.Run(name, func(t *testing.T) {
			onEachSource(t, func(f *fixture) {
				f.write(30)
				restoreSource, older := f.saveSource(), f.model.clone()
				f.startBackup()
				f.write(40)
				lost, lostModel := f.catchUp(), f.model
				if !backupSeesIt {
					f.stopBackup()
				}
				f.must(f.source.Kill(f.ctx, "m1"))
				restoreSource()
				f.must(f.source.Launch(f.ctx))
				f.client, f.model, f.stored = f.connect(f.source, "", ""), older, 0
				for f.write(10) <= lost {
				}
				if !backupSeesIt {
					f.restartBackup()
				}
				f.catchUp()
				f.write(10)
				newest := f.catchUp()

				chains := f.chains()
				if len(chains) != 2 {
					f.t.Fatalf("the backup has the chains %v, want two", chains)
				}
				f.checkRestore(newest, unbumped, "--chain="+chains[1])
				f.model = lostModel
				f.checkRestore(lost, "--chain="+chains[0])
			})
		})
	}
}

func TestSourceCompactsPastTheBackup(t *testing.T) {
	tier.Release.Require(t)
	onEachSource(t, func(f *fixture) {
		f.startBackup()
		f.write(30)
		beforeGap := f.catchUp()
		f.stopBackup()
		for f.write(10) < beforeGap+3 {
		}
		f.compact(f.model.last)
		f.restartBackup()
		f.catchUp()
		f.write(30)
		f.checkRestore(f.catchUp())
		f.checkRestore(beforeGap, toRevision(beforeGap), "--chain="+f.chains()[0])
		f.checkRefused(toRevision(beforeGap + 1))
	})
}

func TestSecondWriterIsRefused(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	f := newFixture(t, harness.Compact)
	f.startBackup()
	f.write(30)
	out, err := f.try(f.program, "backup", "run", "--endpoints", f.source.Endpoints()[0], "--to", f.target)
	if err == nil || !strings.Contains(out, "another backup process writes to this target") {
		f.t.Fatalf("the second writer ended with %v:\n%s", err, out)
	}
	f.write(30)
	f.checkRestore(f.catchUp())
	f.run(f.program, "backup", "verify", "--from", f.target)
}
