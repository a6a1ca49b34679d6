package consensusd_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/consensusd/internal/bootstrap"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// healingCluster returns three self-healing voters whose stores have the payload "a", and one of the followers.
func healingCluster(t *testing.T) (*cluster, *member) {
	t.Parallel()
	c := newCluster(t, 3, func(cfg *consensusd.Config) { cfg.SelfHeal, cfg.AllListed = true, true })
	c.awaitVoters(3)
	c.replicate("a")
	return c, c.members[(slices.Index(c.members, c.leader())+1)%3]
}

// awaitVoters waits until every running member is one of count started voters.
func (c *cluster) awaitVoters(count int) {
	c.t.Helper()
	c.eventually("all members vote", func() bool {
		return !slices.ContainsFunc(c.members, func(m *member) bool {
			st := m.status()
			return m.stop != nil && (st.Leader == 0 || len(st.Members) != count ||
				slices.ContainsFunc(st.Members, func(row *consensuspb.Member) bool { return row.Learner || row.Log == 0 }))
		})
	})
}

// replicate commits a payload, and waits until all stores have it.
func (c *cluster) replicate(payload string) {
	c.t.Helper()
	propose(c.t.(*testing.T), c.leader(), payload)
	for _, m := range c.members {
		c.eventually(m.addr+" has "+payload, func() bool { return m.store.has(payload) })
	}
}

// empty gives a stopped member an empty directory and an empty store.
func (m *member) empty() {
	m.must(os.RemoveAll(m.cfg.DataDir))
	m.store = newStore(m)
}

func (m *member) must(err error) {
	m.cluster.t.Helper()
	if err != nil {
		m.cluster.t.Fatal(err)
	}
}

func (m *member) segment() string { return filepath.Join(m.cfg.DataDir, "0000000000000001.seg") }

// save copies the directory of a running member. The result rolls the stopped member back to that copy.
func (m *member) save() (rollBack func()) {
	saved := m.cluster.t.TempDir()
	m.halt()
	m.must(os.CopyFS(saved, os.DirFS(m.cfg.DataDir)))
	m.start()
	return func() {
		m.must(os.RemoveAll(m.cfg.DataDir))
		m.must(os.CopyFS(m.cfg.DataDir, os.DirFS(saved)))
	}
}

func (m *member) awaitReason(text string) {
	m.cluster.t.Helper()
	conn, err := m.cluster.fabric.Dial(m.addr, dial.Control)
	m.must(err)
	m.cluster.eventually(m.addr+" waits: "+text, func() bool {
		r, _ := consensuspb.NewRecoveryClient(conn).Inquire(m.cluster.ctx, &consensuspb.InquireRequest{})
		return strings.Contains(r.GetWaits(), text)
	})
}

// awaitReplaced waits until the member votes under an ID other than old, and has removed its former log.
func (m *member) awaitReplaced(old uint64) {
	c := m.cluster
	c.t.Helper()
	c.eventually("the old ID is removed", func() bool { return slices.Contains(m.status().Removed, old) })
	c.awaitVoters(3)
	c.eventually("the former log is removed", func() bool {
		aside, _ := filepath.Glob(filepath.Join(m.cfg.DataDir, "replaced-log-*"))
		return len(aside) == 0 && m.store.has("a")
	})
}

func TestMemberReplacesItself(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*member){
		"truncated log":         func(m *member) { m.kill(); m.must(os.Truncate(m.segment(), 400)); m.start() },
		"removed while running": func(m *member) { m.must(os.RemoveAll(m.cfg.DataDir)) },
		"list with only itself": func(m *member) {
			m.kill()
			m.empty()
			m.cfg.AllListed = false
			m.cfg.Members = []consensusd.Member{{Name: m.addr, PeerURLs: []string{m.addr}}}
			m.start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			c, m := healingCluster(t)
			old := m.status().MemberId
			fault(m)
			m.awaitReplaced(old)
			c.replicate("b")
		})
	}
}

// The second fault rolls the directory back to the member's first ID.
// fullDisk has no space for the files whose names contain a text.
type fullDisk struct {
	filesys.FS
	text string
}

func (d fullDisk) OpenFile(path string, flag int) (filesys.File, error) {
	if flag&os.O_CREATE != 0 && strings.Contains(filepath.Base(path), d.text) {
		return nil, syscall.ENOSPC
	}
	return d.FS.OpenFile(path, flag)
}

// A member waits for the space for a log. Once the log exists, a failed write stops the member like any other.
func TestDiskFillsWhileAMemberJoins(t *testing.T) {
	_, m := healingCluster(t)
	old := m.status().MemberId
	m.kill()
	m.empty()
	m.disk = fullDisk{filesys.OS(), ".seg"}
	m.start()
	m.awaitReason("the disk has no space for a new Raft log")
	m.halt()

	m.disk = fullDisk{filesys.OS(), bootstrap.MarkerFile}
	m.start()
	if err := <-m.ended; !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("stopped with %q", err)
	}
	m.clear()

	m.disk = nil
	m.start()
	m.awaitReplaced(old)
}

func TestThirdReplacementInADayIsRefused(t *testing.T) {
	_, m := healingCluster(t)
	for _, fault := range []func(){m.empty, m.save()} {
		old := m.status().MemberId
		m.kill()
		fault()
		m.start()
		m.awaitReplaced(old)
	}
	m.kill()
	m.empty()
	m.start()
	m.awaitReason("--repairs-per-day")
}

func TestCorruptLogStaysWithoutAQuorum(t *testing.T) {
	c, m := healingCluster(t)
	lead, old := c.leader(), m.status().MemberId
	m.kill()
	lead.kill()
	m.must(os.Truncate(m.segment(), 400))
	m.start()
	m.awaitReason("no leader responds")
	if info, err := os.Stat(m.segment()); err != nil || info.Size() != 400 {
		t.Fatalf("the corrupt segment has changed: %v, %v", info, err)
	}
	lead.start()
	m.awaitReplaced(old)
}

func TestCorruptMemberJoinsAForcedCluster(t *testing.T) {
	c, m := healingCluster(t)
	lead := c.leader()
	m.kill()
	c.stopAll()
	m.must(os.Truncate(m.segment(), 400))
	_, err := consensusd.ForceNewCluster(lead.cfg.DataDir, nil, discard)
	m.must(err)
	lead.start()
	m.start()
	c.awaitVoters(2)
	if kept, _ := filepath.Glob(filepath.Join(m.cfg.DataDir, "kept-log-*", "*.seg")); len(kept) != 1 {
		t.Errorf("the kept segments are %q", kept)
	}
}

// The new members replay the old log, in which the two lost members are voters.
func TestForcedClusterSurvivesItsSurvivor(t *testing.T) {
	c, _ := healingCluster(t)
	survivor := c.leader()
	c.stopAll()
	_, err := consensusd.ForceNewCluster(survivor.cfg.DataDir, nil, discard)
	survivor.must(err)
	for _, m := range c.members {
		if m != survivor {
			m.empty()
		}
		m.start()
	}
	c.awaitVoters(3)
	c.replicate("with the survivor")
	survivor.kill()
	propose(t, c.leader(), "without the survivor")
}

func TestNamesakeDoesNotReplaceARestartingMember(t *testing.T) {
	c, m := healingCluster(t)
	m.kill()
	m.empty()
	m.addr = "elsewhere"
	m.cfg.Members = slices.Clone(m.cfg.Members)
	m.cfg.Members[slices.Index(c.members, m)].PeerURLs = []string{m.addr}
	m.start()
	m.awaitReason("must be silent")
}

func (c *cluster) removeID(id uint64) {
	c.t.Helper()
	c.eventually("the leader removes the member", func() bool {
		_, err := c.leader().operator().RemoveMember(c.ctx, &consensuspb.RemoveMemberRequest{Id: id, Again: true})
		return err == nil
	})
}

// awaitExpelled waits until the member ends because it was removed.
func (m *member) awaitExpelled() {
	m.cluster.t.Helper()
	m.cluster.eventually("the member ends", func() bool { return len(m.ended) > 0 })
	if err := <-m.ended; !errors.Is(err, errs.ErrMemberRemoved) {
		m.cluster.t.Errorf("Run returned %v", err)
	}
	m.clear()
}

func TestRemovedMemberDoesNotHeal(t *testing.T) {
	c, m := healingCluster(t)
	c.removeID(m.status().MemberId)
	m.awaitExpelled()
	m.must(os.Truncate(m.segment(), 400))
	m.start()
	m.awaitExpelled()
	c.awaitVoters(2)
}

func TestRemovedMemberRejoinsOncePerToken(t *testing.T) {
	c, m := healingCluster(t)
	old, listed := m.status().MemberId, m.cfg.Members
	m.kill()
	c.removeID(old)
	m.cfg.RejoinToken, m.cfg.Members = "a", []consensusd.Member{{Name: m.addr, PeerURLs: []string{m.addr}}}
	m.start()
	m.awaitExpelled()
	m.cfg.Members = listed
	m.start()
	m.awaitReplaced(old)

	old = m.status().MemberId
	c.removeID(old)
	m.awaitExpelled()
	m.start()
	m.awaitExpelled()

	// The log is corrupt now, and the new token cannot be saved.
	m.must(os.Truncate(m.segment(), 400))
	m.must(os.Mkdir(filepath.Join(m.cfg.DataDir, "BEGUN.token.new"), 0o700))
	m.cfg.RejoinToken = "b"
	m.start()
	m.awaitReplaced(old)
	c.removeID(m.status().MemberId)
	m.awaitExpelled()
}
