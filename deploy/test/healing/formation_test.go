package healing

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestStateExistingNeverFormsACluster(t *testing.T) {
	tier.Release.Require(t)
	f, all := plan(t, 4)
	listEachOther(all[0])
	listEachOther(all[1:]...)
	startAll(all, selfHeal, "--initial-cluster-state=existing")
	for _, m := range all {
		f.invariant(m.refusesReads)
	}
	for _, m := range all {
		m.awaitLog("reason.*existing")
	}
}

// growWithOutdatedList grows a cluster from m1 to three members. The list of m1 keeps naming only m1.
func growWithOutdatedList(t *testing.T) (*fixture, []*member) {
	f, all := plan(t, 3)
	listEachOther(all[0])
	f.form(all[:1], selfHeal)
	startAll(all[1:], selfHeal)
	f.awaitHealthy(all, original)
	return f, all
}

func TestOutdatedListIsReported(t *testing.T) {
	tier.Release.Require(t)
	_, all := growWithOutdatedList(t)
	all[0].awaitLog("--initial-cluster")
	all[0].awaitStatus("(?m)^WARNING")
}

func TestSecondClusterStopsServing(t *testing.T) {
	tier.Release.Require(t)
	const written = "written to the wrong history"
	f, all := growWithOutdatedList(t)
	m1, others := all[0], all[1:]
	m1.wipe()
	others[0].put(key, current)
	each(others, (*member).pause)
	m1.start(selfHeal)
	m1.put(key, written)
	each(others, (*member).resume)
	m1.await("the end of the service", m1.refusesReads)
	m1.awaitLog("second cluster")
	m1.awaitStatus("second cluster")

	// The member must remember the conflict, because the others cannot reach it after this restart.
	each(others, (*member).pause)
	m1.stop()
	m1.start(selfHeal)
	f.invariant(m1.refusesReads)
	m1.awaitLog("second cluster")
	m1.awaitStatus("second cluster")
	each(others, (*member).resume)
	for _, m := range others {
		m.awaitValue(current)
	}
	if err := exec.Command("grep", "-rqF", written, filepath.Join(m1.dir, "consensus")).Run(); err != nil {
		t.Errorf("the put is no longer in the Raft log of m1: %v", err)
	}
}

// TestForceFlagActsOnce leaves --force-new-cluster in the flags of a member that then loses its directory while it runs.
func TestForceFlagActsOnce(t *testing.T) {
	tier.Release.Require(t)
	f, all := plan(t, 3)
	m1, m2 := all[0], all[1]
	f.form(all, selfHeal)
	each(all[1:], (*member).wipe)
	m1.stop()
	m1.start(selfHeal, force)
	startAll(all[1:], selfHeal)
	f.awaitHealthy(all, original)

	old := m2.currentVoters()[m1.name]
	m1.loseDir()
	m1.await("the replacement", m2.votesAgain(m1.name, old))
	f.awaitHealthy(all, original)
	m1.stop()
	m1.start(selfHeal, force)
	if voters := m1.currentVoters(); len(voters) != len(all) {
		t.Fatalf("the flag acted again: m1 has the voters %v", voters)
	}
	m1.put(key, current)
	f.awaitHealthy(all, current)
}

// TestMembersWithAnotherTokenWait starts two members of a new cluster whose list has an address of a running cluster.
func TestMembersWithAnotherTokenWait(t *testing.T) {
	tier.Release.Require(t)
	f, all := plan(t, 5)
	running, strangers := all[:3], all[3:]
	listEachOther(running...)
	listEachOther(all[3], all[4], &member{name: "m6", peer: running[2].peer})
	f.form(running, selfHeal, "--initial-cluster-token=first")
	running[0].forbidMembershipChanges()
	startAll(strangers, selfHeal, "--initial-cluster-token=second")
	for _, m := range strangers {
		f.invariant(m.refusesReads)
		m.awaitLog("reason.*token")
	}
	f.awaitHealthy(running, original)
}

// mount points the member's data directory, a symbolic link, at a directory. That stands for the mount of a volume.
func (m *member) mount(dir string) {
	m.must(os.MkdirAll(dir, 0o700))
	m.must(os.Symlink(dir, m.dir+".link"))
	m.must(os.Rename(m.dir+".link", m.dir))
}

func TestLateVolumeEndsTheProcess(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	for name, c := range map[string]struct {
		late   int
		settle func(*member) // waits for the state that a member reaches without its volume
	}{
		"one member heals":           {1, func(m *member) { m.awaitValue(original) }},
		"two members wait":           {2, func(m *member) { m.awaitLog("reason.*leader") }},
		"all members form a cluster": {3, func(m *member) { m.put(key, abandoned) }},
	} {
		t.Run(name, func(t *testing.T) {
			f, all := plan(t, 3)
			late := all[:c.late]
			mountVolume := func(m *member) { m.mount(m.dir + ".volume") }
			each(all, mountVolume)
			f.form(all, selfHeal)
			each(all, (*member).kill)
			var unchanged []func()
			for _, m := range late {
				unchanged = append(unchanged, f.recordFiles(m.dir+".volume"))
				m.mount(m.dir + ".mountpoint")
			}
			startAll(all, selfHeal)
			each(late, c.settle)
			each(late, mountVolume)
			for i, m := range late {
				m.awaitFailure()
				unchanged[i]()
			}
			startAll(late, selfHeal)
			f.awaitHealthy(all, original)
		})
	}
}

func TestRunningMembersServeTheRestoredBackup(t *testing.T) {
	tier.Release.Require(t)
	f, all := plan(t, 3)
	backup := t.TempDir()
	f.form(all, selfHeal, "--restore-from", backup)
	f.must(f.Add("backup", "backup", "run", "--endpoints", all[0].endpoint, "--to", backup))
	f.eventually("the backup", func(context.Context) error {
		_, err := f.Quartet(t.Context(), "backup", "verify", "--from", backup, "--max-age=1m")
		return err
	})
	f.must(f.Terminate(t.Context(), "backup"))
	all[0].put(key, abandoned) // the original value can now come only from the backup
	each(all, (*member).loseDir)
	f.awaitHealthy(all, original)
}
