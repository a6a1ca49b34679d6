package consensusd_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/consensusd/internal/bootstrap"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// abandon returns a stopped member with committed entries that the two running members have lost. With elections,
// these entries have the same term as the entries that have replaced them.
func abandon(t *testing.T, selfHeal, elections bool) (*cluster, *member) {
	t.Parallel()
	c := newCluster(t, 3, func(cfg *consensusd.Config) { cfg.SelfHeal, cfg.AllListed = selfHeal, true })
	c.awaitVoters(3)
	c.replicate("a")
	ahead := c.leader()
	others := slices.DeleteFunc(slices.Clone(c.members), func(m *member) bool { return m == ahead })
	others[0].kill()
	if elections {
		ahead.kill()
	}
	rollBack := others[1].save()
	if elections {
		ahead.start()
	}
	propose(t, c.leader(), "lost 1", "lost 2", "lost 3")
	c.eventually("the member has the lost entries", func() bool { return ahead.store.has("lost 3") })
	ahead.kill()
	others[1].kill()
	rollBack()
	others[1].store = newStore(others[1])
	others[0].start()
	others[1].start()
	propose(t, c.leader(), "b")
	ahead.store.doomed.Store(true)
	return c, ahead
}

func TestAbandonedLogIsKeptAndReplaced(t *testing.T) {
	t.Parallel()
	for name, elections := range map[string]bool{"earlier term": false, "same term": true} {
		t.Run(name, func(t *testing.T) {
			c, m := abandon(t, true, elections)
			m.start()
			c.eventually("the store is rejected", m.store.rejected.Load)
			m.halt()
			m.store = newStore(m)
			m.start()
			c.awaitVoters(3)
			c.replicate("c")
			if got := m.store.payloads(); !slices.Equal(got, []string{"a", "b", "c"}) {
				t.Errorf("the store has %q", got)
			}
			if kept, _ := filepath.Glob(filepath.Join(m.cfg.DataDir, "kept-log-*", "*.seg")); len(kept) != 1 {
				t.Errorf("the kept segments are %q", kept)
			}
		})
	}
}

// Only the payload of the store's last entry shows the conflict, once the new log has passed that entry.
func TestAbandonedStoreBesideANewLogIsRejected(t *testing.T) {
	c, m := abandon(t, true, true)
	propose(t, c.leader(), "c", "d", "e", "f", "g", "h")
	m.must(os.RemoveAll(m.cfg.DataDir))
	m.start()
	c.eventually("the store is rejected", m.store.rejected.Load)
}

func TestAbandonedLogEndsAMemberWithoutSelfHeal(t *testing.T) {
	c, m := abandon(t, false, true)
	m.start()
	c.eventually("the member ends", func() bool { return len(m.ended) > 0 })
	if err := <-m.ended; err == nil || !strings.Contains(err.Error(), "abandoned") {
		t.Errorf("Run returned %v", err)
	}
	m.clear()
	propose(t, c.leader(), "c")

	// The operator can still choose the abandoned entries.
	c.stopAll()
	_, err := consensusd.ForceNewCluster(m.cfg.DataDir, nil, discard)
	m.must(err)
	m.start()
	propose(t, c.leader(), "d")
	if !m.store.has("lost 3") {
		t.Errorf("the store has %q", m.store.payloads())
	}
}

// verdictDenied is a file system on which another user owns the verdict.
type verdictDenied struct{ filesys.FS }

func (d verdictDenied) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	if strings.HasSuffix(name, ".verdict") {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrPermission}
	}
	return d.FS.Open(name, options...)
}

func TestVerdictOfAnotherUserStopsTheStart(t *testing.T) {
	t.Parallel()
	m := newCluster(t, 1).leader()
	m.halt()
	_, err := consensusd.New(m.cfg, consensusd.Deps{Log: discard, Metrics: newRegistry(), Dialer: m.gate, FS: verdictDenied{filesys.OS()}})
	if !errors.Is(err, fs.ErrPermission) {
		t.Errorf("New returned %v", err)
	}
}

func TestForcedRecoveryNeedsCompleteData(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, func(cfg *consensusd.Config) { cfg.LogTailEntries = 0 })
	m := c.leader()
	propose(t, m, slices.Repeat([]string{"a"}, 200)...)
	c.eventually("the log is truncated", func() bool { return m.status().First > 1 })
	m.halt()
	if _, err := consensusd.ForceNewCluster(m.cfg.DataDir, &consensuspb.DeliverStart{}, discard); !errors.Is(err, consensusd.ErrIncomplete) {
		t.Errorf("with an empty store, the recovery returned %v", err)
	}
	ahead := m.store.position()
	ahead.Index += 5
	if _, err := consensusd.ForceNewCluster(m.cfg.DataDir, &consensuspb.DeliverStart{After: ahead.Proto(), History: 2}, discard); err == nil {
		t.Error("the recovery continues from a store of another history")
	}
	if r, err := consensusd.ForceNewCluster(m.cfg.DataDir, &consensuspb.DeliverStart{After: ahead.Proto()}, discard); err != nil || r.Last != uint64(ahead.Index) || r.Epoch != 2 {
		t.Errorf("with a store at %v, the recovery returned %+v, %v", ahead, r, err)
	}
}

func TestForcedRecoveryRefusesALogThatHasLostEntries(t *testing.T) {
	t.Parallel()
	m := newCluster(t, 1).leader()
	m.halt()
	marker, err := bootstrap.DirAt(m.cfg.DataDir).ReadMarker()
	m.must(err)
	if err := marker.MarkLost(); !errors.Is(err, errs.ErrLogLost) {
		t.Fatal(err)
	}
	if _, err := consensusd.ForceNewCluster(m.cfg.DataDir, nil, discard); !errors.Is(err, errs.ErrLogLost) || !strings.Contains(err.Error(), "quartet log repair") {
		t.Errorf("the recovery returned %v, although the member cannot start with this log", err)
	}
}

func TestNamesakeAtTheSameURLDoesNotReplaceARestartingMember(t *testing.T) {
	c, m := healingCluster(t)
	old := m.status().MemberId
	m.kill()
	twin := &member{cluster: c, cfg: m.cfg, addr: "elsewhere", gate: &gate{Dialer: c.fabric}}
	twin.cfg.DataDir, twin.store = t.TempDir(), newStore(twin)
	twin.start()
	twin.awaitReason("cannot reach this member")
	m.start()
	twin.awaitReason("another process")
	twin.halt()
	if c.awaitVoters(3); m.status().MemberId != old {
		t.Errorf("the member %x was replaced", old)
	}
}

// The member that returns has the latest term, and its log begins after the others' logs end.
func TestTruncatedLogDoesNotOverwriteARestoredQuorum(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, func(cfg *consensusd.Config) { cfg.SelfHeal, cfg.AllListed, cfg.LogTailEntries = true, true, 0 })
	c.awaitVoters(3)
	c.replicate("a")
	old, restored := c.members[0], c.members[1:]
	var rollBacks []func()
	for _, m := range restored {
		rollBacks = append(rollBacks, m.save())
	}
	for range 5 {
		leader := c.leader()
		propose(t, leader, slices.Repeat([]string{"lost"}, 100)...)
		leader.halt()
		leader.start()
	}
	c.replicate("last")
	c.eventually("the log is truncated", func() bool { return old.status().First > 100 })
	for _, m := range c.members {
		m.kill()
	}
	for i, m := range restored {
		rollBacks[i]()
		m.store = newStore(m)
		m.start()
	}
	propose(t, c.leader(), "b")
	old.store.doomed.Store(true)
	old.start()
	c.eventually("the old store is rejected", old.store.rejected.Load)
	propose(t, c.leader(), "c")
	for _, m := range restored {
		c.eventually("the store has the last entry", func() bool { return m.store.has("c") })
		if got := m.store.payloads(); !slices.Equal(got, []string{"a", "b", "c"}) {
			t.Errorf("the store has %q", got)
		}
	}
}

// The member that returns remembers no leadership of the others' logs. Only the term of their leader proves the rollback.
func TestRollbackBeyondTheLineagesIsProvenByAQuorum(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.awaitVoters(3)
	c.replicate("a")
	old := c.members[0]
	restored := c.members[1:]
	var rollBacks []func()
	for _, m := range restored {
		rollBacks = append(rollBacks, m.save())
	}
	spareTerms := c.leader().status().Term + 10 // the restored members elect their leader in one of these
	c.eventually("the early leaderships are forgotten", func() bool {
		leader := c.leader()
		next := c.members[(slices.Index(c.members, leader)+1)%3]
		_, _ = leader.operator().MoveLeader(c.ctx, &consensuspb.MoveLeaderRequest{Target: next.status().MemberId}) // repeated anyway
		terms := old.status().Lineage.GetTerms()
		return len(terms) > 0 && terms[0] > spareTerms
	})
	c.replicate("lost")
	for _, m := range c.members {
		m.kill()
	}
	for i, m := range restored {
		rollBacks[i]()
		m.store = newStore(m)
		m.start()
	}
	propose(t, c.leader(), "b")
	old.store.doomed.Store(true)
	old.start()
	c.eventually("the member ends", func() bool { return len(old.ended) > 0 })
	err := <-old.ended
	if err == nil || !strings.Contains(err.Error(), "abandoned") {
		t.Errorf("Run returned %v", err)
	}
	old.clear()
	propose(t, c.leader(), "c")
}
