package compat

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// fixture is the path of an archive without its extension. The expected contents are in a file
// beside the archive. The base name is MODE-ENGINE, optionally followed by -killed, -three-killed,
// -dictionary, -snapshot, -backup or -encrypted-backup.
type fixture string

const archiveExtension = ".tar.gz"

func (f fixture) archive() string  { return string(f) + archiveExtension }
func (f fixture) expected() string { return string(f) + ".txt" }

// killed reports whether the cluster was killed while clients were writing.
func (f fixture) killed() bool { return strings.HasSuffix(string(f), "-killed") }

// dictionary reports whether the store has compressed some of its values with a dictionary.
func (f fixture) dictionary() bool { return strings.HasSuffix(string(f), "-dictionary") }

// snapshot reports whether the archive holds snapshotFile and no data directory.
func (f fixture) snapshot() bool { return strings.HasSuffix(string(f), "-snapshot") }

// backup reports whether the archive holds backupDir and no data directory.
func (f fixture) backup() bool { return strings.HasSuffix(string(f), "-backup") }

// encrypted reports whether the backup is encrypted. The archive then also holds identityFile.
func (f fixture) encrypted() bool { return strings.HasSuffix(string(f), "-encrypted-backup") }

// backupSource returns the flags with which a command reads the fixture's backup.
func (f fixture) backupSource() []string {
	if f.encrypted() {
		return []string{"--from=" + backupDir, "--identity-file=" + identityFile}
	}
	return []string{"--from=" + backupDir}
}

const (
	snapshotFile = "snapshot.db"
	backupDir    = "backup"
	identityFile = "backup.key" // a private key that the recorder generates for one fixture
)

// layout returns the cluster that the fixture's name describes.
func (f fixture) layout() layout {
	parts := strings.Split(filepath.Base(string(f)), "-")
	l := layout{mode: parts[0], engine: parts[1], size: 1, portable: true}
	if slices.Contains(parts, "three") {
		l.size = 3
	}
	return l
}

// extract returns a cluster on a copy of the fixture, and starts nothing.
func (f fixture) extract(t *testing.T) *cluster {
	t.Helper()
	c := newCluster(t, f.layout())
	extractArchive(t, f.archive(), c.dir)
	return c
}

// open starts a program on a copy of the fixture.
func (f fixture) open(t *testing.T, program string) *cluster {
	t.Helper()
	c := f.extract(t)
	if f.snapshot() {
		run(t, c.dir, program, "snapshot", "restore", snapshotFile, "--data-dir=data/m1", "--engine="+c.engine, "--bump-revision=0")
	}
	if f.backup() {
		run(t, c.dir, append([]string{program, "backup", "verify", "--temp-dir", t.TempDir()}, f.backupSource()...)...)
		restore := []string{program, "backup", "restore", "--data-dir=data/m1", "--engine=" + c.engine, "--bump-revision=0"}
		run(t, c.dir, append(restore, f.backupSource()...)...)
	}
	c.start(t, program)
	return c
}

// A fixtureSet is the fixtures that one test opens. Each fixture is in exactly one set.
type fixtureSet int

const (
	eachFormat fixtureSet = iota // the compact mode of one release for each data format
	otherModes                   // the other modes of the previous release
	olderData                    // all other fixtures
)

// ofRelease reports whether a release has written the fixture.
func (f fixture) ofRelease(r *release) bool {
	return strings.HasPrefix(string(f), "testdata/"+r.name+"/")
}

func (f fixture) set() fixtureSet {
	switch {
	case f.layout().mode == compact && slices.ContainsFunc([]*release{release1, release2, previousRelease}, f.ofRelease):
		return eachFormat
	case f.ofRelease(previousRelease):
		return otherModes
	}
	return olderData
}

func TestData(t *testing.T) {
	t.Parallel()
	checkFixtures(t, eachFormat)
}

func TestDataOfOtherModes(t *testing.T) {
	tier.Compat.Require(t)
	t.Parallel()
	checkFixtures(t, otherModes)
}

func TestDataOfEveryRelease(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	checkFixtures(t, olderData)
}

// checkFixtures checks that this build serves the recorded contents from each fixture of a set. It then writes and
// restarts, because a build that converts the data must also be able to open the result.
func checkFixtures(t *testing.T, set fixtureSet) {
	for _, archive := range recorded(t, "data/*"+archiveExtension) {
		f := fixture(strings.TrimSuffix(archive, archiveExtension))
		if f.set() != set || testing.Short() && !f.ofRelease(previousRelease) {
			continue
		}
		t.Run(strings.TrimPrefix(string(f), "testdata/"), func(t *testing.T) {
			t.Parallel()
			program := presentProgram(t)
			c := f.open(t, program)
			for _, m := range c.members {
				readContentsAt(t, c, m).requireEqual(t, "at "+m.name+" from the recorded contents", readLines(t, f.expected()))
			}

			writeAfterOpen(t, c)
			before := readContents(t, c)
			c.stop(t)
			c.start(t, program)
			readContents(t, c).requireEqual(t, "after a restart", before)
		})
	}
}

// writeAfterOpen checks that the revisions continue, and that a recorded lease still owns its keys.
func writeAfterOpen(t *testing.T, c *cluster) {
	t.Helper()
	root := c.login(t, "root")
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	_, err := root.AlarmDisarm(ctx, &clientv3.AlarmMember{})
	must(t, err)
	before, err := root.Get(ctx, "history/a")
	must(t, err)
	_, err = root.Put(ctx, "history/a", "written by this build")
	must(t, err)
	_, err = root.Revoke(ctx, leaseWithKeys)
	must(t, err)

	after, err := root.Get(ctx, "history/a")
	must(t, err)
	was, is := before.Kvs[0], after.Kvs[0]
	if is.ModRevision != before.Header.Revision+1 || is.CreateRevision != was.CreateRevision || is.Version != was.Version+1 {
		t.Errorf("a put after revision %d changed %s to %s", before.Header.Revision, formatKey(was), formatKey(is))
	}
	leased, err := root.Get(ctx, "leased/", clientv3.WithPrefix())
	must(t, err)
	if leased.Count != 0 {
		t.Errorf("%d keys remain after their lease was revoked", leased.Count)
	}
}
