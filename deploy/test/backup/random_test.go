package backup

import (
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/objects/objectstest"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// manyBases makes the backup take a new base snapshot every few rounds of a history.
const manyBases = "--base-interval=300ms"

// plan is the size of a random history.
type plan struct {
	rounds int
	// kills is the number of restarts that follow SIGKILL. The others follow SIGTERM, which saves the 10 s for
	// which a process waits before it takes the target over.
	kills    int
	restores int
}

func TestShortRandomHistory(t *testing.T) {
	tier.Slow.Require(t)
	t.Parallel()
	newFixture(t, harness.Compact).checkRandomHistory(plan{rounds: 2, restores: 2})
}

func TestRandomHistory(t *testing.T) {
	tier.Release.Require(t)
	onEachSource(t, func(f *fixture) { f.checkRandomHistory(plan{rounds: 16, kills: 3, restores: 10}) })
}

func TestRandomHistoryInS3(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	f := newFixture(t, harness.Compact)
	server := objectstest.S3(f.t)
	server.SetPageSize(3)
	f.target = server.URL
	f.checkRandomHistory(plan{rounds: 6, kills: 1, restores: 4})
}

// checkRandomHistory writes a history in rounds, and restarts the backup in every second round. Every revision since
// the backup's first start must then be restorable. The function restores the last revision and some random ones.
func (f *fixture) checkRandomHistory(p plan) {
	const requestsMax, basesMin = 30, 3
	f.write(requestsMax)
	f.startBackup(manyBases)
	first := f.stored
	expiring := f.grantExpiring()
	edges := []int64{first} // revisions at which an off-by-one error would show
	for round := 0; round < p.rounds || f.bases() < basesMin; round++ {
		f.write(1 + f.random.IntN(requestsMax))
		if round%2 == 1 && round < p.rounds {
			if round/2 < p.kills {
				f.killBackup()
			} else {
				f.stopBackup()
			}
			edges = append(edges, f.stored, f.stored+1, f.model.last)
			f.write(f.random.IntN(requestsMax))
			f.restartBackup()
			f.write(f.random.IntN(requestsMax))
		}
		if round%4 != 0 { // otherwise the next restart finds more changes that are not stored yet
			f.catchUp()
		}
	}
	f.waitForExpiry(expiring)
	f.write(requestsMax)
	last := f.catchUp()
	f.killBackup()

	f.run(f.program, "backup", "verify", "--from", f.target)
	if chains := f.chains(); len(chains) != 1 {
		f.t.Fatalf("the backup has the chains %v, want one", chains)
	}
	f.checkRestore(last)
	for i := range p.restores {
		revision := first + f.random.Int64N(last-first+1)
		if i%3 == 2 {
			revision = min(last, edges[f.random.IntN(len(edges))])
		}
		flags := []string{toRevision(revision)}
		if i%2 == 0 {
			flags = append(flags, unbumped)
		}
		f.checkRestore(revision, flags...)
	}
	f.checkRefused(toRevision(last + 1))
}
