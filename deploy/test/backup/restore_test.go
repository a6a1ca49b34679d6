package backup

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func toTime(t time.Time) string { return "--to-time=" + t.Format(time.RFC3339Nano) }

func TestRestoreToTime(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	f := newFixture(t, harness.Compact)
	tooEarly := time.Now()
	f.startBackup(manyBases)
	moments := map[int64]time.Time{}
	for range 3 {
		f.write(20)
		revision := f.catchUp()
		// The backup has received this revision, and the next one does not exist yet.
		moments[revision] = time.Now()
	}
	f.write(20)
	f.catchUp()
	for revision, moment := range moments {
		f.checkRestore(revision, toTime(moment))
	}
	f.checkRefused(toTime(tooEarly))
}

func TestEtcdRestoresTheOutput(t *testing.T) {
	tier.Etcd.Require(t)
	onEachSource(t, func(f *fixture) {
		f.write(30)
		f.startBackup()
		middle := f.write(60)
		f.write(30)
		f.catchUp()
		file, dir := filepath.Join(f.t.TempDir(), "restored.db"), f.t.TempDir()
		f.run(f.program, "backup", "restore", "--from", f.target, "--output", file, toRevision(middle), unbumped)
		f.run("etcdctl", "snapshot", "restore", file, "--data-dir", memberDir(dir))
		f.compare(f.connect(f.startMember(harness.Etcd34, dir), "", ""), middle, false)
	})
}

func TestLaterRestoreExceedsARestoreThatWasNotBackedUp(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	f := newFixture(t, harness.Compact)
	f.startBackup()
	early := f.write(10)
	f.write(10)
	late := f.catchUp()
	served := late
	for _, revision := range []int64{late, early, late} {
		got := f.revision(f.connect(f.restore(toRevision(revision)), "", ""))
		if got < served+defaultBump/2 {
			t.Fatalf("the restore of revision %d starts at %d, after revision %d was served", revision, got, served)
		}
		served = got
	}
}

func TestEveryRestoreReportsTheTimeOfItsUsers(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	f := newFixture(t, harness.Compact)
	f.startBackup()
	f.write(5) // the restored revision is then newer than the base
	f.catchUp()
	want := "\nusers and roles: as of " + f.list()[0].FirstTime + "; "
	path := func(name string) string { return filepath.Join(t.TempDir(), name) }
	for _, flags := range [][]string{
		{"--data-dir", path("member")},
		{"--store-dir", path("store"), "--consensus-dir", path("consensus")},
		{"--output", path("restored.db")},
	} {
		out := f.run(f.program, append([]string{"backup", "restore", "--from", f.target}, flags...)...)
		if !strings.Contains(out, want) {
			t.Errorf("the restore with %s does not print %q:\n%s", flags[0], want, out)
		}
	}
}
