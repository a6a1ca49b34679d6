package consensusd_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/consensusd/internal/bootstrap"
	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// describe returns what the offline tools read from a stopped store.
func (s *store) describe() *consensuspb.DeliverStart {
	return &consensuspb.DeliverStart{After: s.position().Proto(), Lineage: s.lineage().Proto()}
}

// clone returns the store as it is now.
func (s *store) clone() *store {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &store{m: s.m, followed: s.followed, entries: slices.Clone(s.entries), response: s.response}
}

func (m *member) markLost() {
	marker, err := bootstrap.DirAt(m.cfg.DataDir).ReadMarker()
	m.must(err)
	if err := marker.MarkLost(); !errors.Is(err, errs.ErrLogLost) {
		m.cluster.t.Fatal(err)
	}
}

// requirePayloads starts the member, and checks that its store gets the payloads before a new one.
func (m *member) requirePayloads(t *testing.T, want ...string) {
	t.Helper()
	m.start()
	propose(t, m.cluster.leader(), "next")
	if got := m.store.payloads(); !slices.Equal(got, append(want, "next")) {
		t.Errorf("the store has %q, want %q before the new payload", got, want)
	}
}

// laggingStore returns a stopped single member whose log is marked as lost and has "a", "b" and "c". Its store has only "a".
func laggingStore(t *testing.T) *member {
	m := newCluster(t, 1).leader()
	propose(t, m, "a")
	checkpoint := m.store.clone()
	propose(t, m, "b", "c")
	m.halt()
	m.store = checkpoint
	m.markLost()
	return m
}

func TestRepairKeepsAMarkedLogThatContinuesTheStore(t *testing.T) {
	t.Parallel()
	m := laggingStore(t)
	before, err := os.Stat(m.cfg.DataDir)
	m.must(err)
	r, err := consensusd.RepairLog(m.cfg.DataDir, m.store.describe(), discard, nil)
	if err != nil || r.StoreOnly {
		t.Fatalf("the repair returned %+v, %v", r, err)
	}
	if after, err := os.Stat(m.cfg.DataDir); err != nil || !os.SameFile(before, after) {
		t.Errorf("the repair has replaced the data directory, which may be a mount point: %v", err)
	}
	if old, err := consensusd.InspectLog(r.Aside, discard, nil); err != nil || old.Status.Epoch != 1 || old.Payloads != 3 {
		t.Errorf("the old log is %+v, %v", old, err)
	}
	m.requirePayloads(t, "a", "b", "c")
}

// Each case puts the files where a repair has them when it is killed.
func TestInterruptedRepairCanBeRepeated(t *testing.T) {
	t.Parallel()
	for stage, files := range map[string]string{"ready": "*.seg SYNCED", "moving": "*.seg"} {
		t.Run(stage, func(t *testing.T) {
			m := laggingStore(t)
			_, err := consensusd.RepairLog(m.cfg.DataDir, m.store.describe(), discard, nil)
			m.must(err)
			work := filepath.Join(m.cfg.DataDir, "replaced-log-repair."+stage)
			m.must(os.Mkdir(work, 0o700))
			for pattern := range strings.FieldsSeq(files) {
				paths, err := filepath.Glob(filepath.Join(m.cfg.DataDir, pattern))
				m.must(err)
				for _, path := range paths {
					m.must(os.Rename(path, filepath.Join(work, filepath.Base(path))))
				}
			}
			m.markLost()
			_, err = consensusd.RepairLog(m.cfg.DataDir, m.store.describe(), discard, nil)
			m.must(err)
			m.requirePayloads(t, "a", "b", "c")
		})
	}
}

// After a rollback, the log has written other entries with the index and the term of the store's last entry.
func TestToolsCompareLogAndStoreByAncestry(t *testing.T) {
	t.Parallel()
	for _, marked := range []bool{false, true} {
		c := newCluster(t, 1)
		m := c.leader()
		propose(t, m, "a")
		m.halt()
		older, olderStore := t.TempDir(), m.store.clone()
		m.must(os.CopyFS(older, os.DirFS(m.cfg.DataDir)))
		m.start()
		propose(t, c.leader(), "b")
		m.halt()
		store := m.store
		m.cfg.DataDir, m.store = older, olderStore
		m.start()
		propose(t, c.leader(), "x", "y", "z")
		m.halt()
		if at := store.position(); m.store.lineage().TermAt(at.Index) != at.Term {
			t.Fatalf("the log has not repeated the position %v", at)
		}
		m.store = store
		if marked {
			m.markLost()
		}
		if _, err := consensusd.ForceNewCluster(older, store.describe(), discard); !errors.Is(err, errs.ErrLogLost) {
			t.Errorf("the forced recovery returned %v", err)
		}
		r, err := consensusd.RepairLog(older, store.describe(), discard, nil)
		if err != nil || !r.StoreOnly || r.Last != uint64(store.position().Index) {
			t.Fatalf("the repair returned %+v, %v", r, err)
		}
		m.requirePayloads(t, "a", "b")
	}
}

// The store has followed another member, whose leader has replaced the end of this log.
func TestForcedRecoveryPrefersTheStoreToUncommittedEntries(t *testing.T) {
	t.Parallel()
	m := newCluster(t, 1).leader()
	propose(t, m, "a")
	m.halt()
	at := m.store.position()
	index, term := uint64(at.Index), uint64(at.Term)
	l, err := raftlog.Open(raftlog.Options{Dir: m.cfg.DataDir, Log: discard})
	m.must(err)
	uncommitted := []*raftpb.Entry{{Index: new(index + 1), Term: &term, Data: []byte("x")}, {Index: new(index + 2), Term: &term, Data: []byte("y")}}
	m.must(errors.Join(l.Append(nil, uncommitted, nil), l.Close()))
	m.store.entries = append(m.store.entries, &consensuspb.Entry{Index: index + 1, Term: term + 1, Payload: []byte("b")})
	m.store.followed = m.store.followed.UpTo(at.Index).Append(logid.Index(index+1), at.Term+1, 7)
	r, err := consensusd.ForceNewCluster(m.cfg.DataDir, m.store.describe(), discard)
	if err != nil || r.Last != index+1 {
		t.Fatalf("the recovery returned %+v, %v", r, err)
	}
	m.requirePayloads(t, "a", "b")
}

// The store has entries that a forced recovery has left out, and the next epoch has used their indexes again.
func TestLogDoesNotCompleteASupersededStore(t *testing.T) {
	t.Parallel()
	c, m := rolledBack(t)
	superseded := m.store.describe()
	_, err := consensusd.ForceNewCluster(m.cfg.DataDir, nil, discard)
	m.must(err)
	m.store = newStore(m)
	m.start()
	propose(t, c.leader(), "x", "y", "z")
	m.halt()
	err = consensusd.ReadLogAfterStore(m.cfg.DataDir, superseded, discard, func(*consensuspb.Entry) error { return nil })
	if err == nil || !strings.Contains(err.Error(), "does not continue the store") {
		t.Errorf("reading the log returned %v", err)
	}
	r, err := consensusd.ForceNewCluster(m.cfg.DataDir, superseded, discard)
	if err != nil || r.Last != uint64(m.store.position().Index) {
		t.Errorf("the next recovery returned %+v, %v, but the log has every entry", r, err)
	}
}

// The intact part of the log ends before the recovery, so it has an earlier epoch than the member's store.
func TestRepairOfDamageThatPrecedesAForcedRecovery(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	m := c.leader()
	propose(t, m, "damaged")
	m.halt()
	_, err := consensusd.ForceNewCluster(m.cfg.DataDir, m.store.describe(), discard)
	m.must(err)
	m.start()
	propose(t, c.leader(), "later")
	m.halt()
	raw, err := os.ReadFile(m.segment())
	m.must(err)
	m.must(os.WriteFile(m.segment(), bytes.Replace(raw, []byte("damaged"), []byte("DAMAGED"), 1), 0o600))

	foreign := m.store.describe()
	foreign.ClusterId = 1
	restored := m.store.describe()
	restored.Origin = logid.Origin{Epoch: 2, Seed: 7}.Proto()
	for _, store := range []*consensuspb.DeliverStart{foreign, restored} {
		_, err = consensusd.RepairLog(m.cfg.DataDir, store, discard, nil)
		if err == nil || !strings.Contains(err.Error(), "different history") {
			t.Fatalf("with the store %v, the repair returned %v", store, err)
		}
	}
	r, err := consensusd.RepairLog(m.cfg.DataDir, m.store.describe(), discard, nil)
	if err != nil || !r.StoreOnly {
		t.Fatalf("the repair returned %+v, %v", r, err)
	}
	m.requirePayloads(t, "damaged", "later")
}

func TestRepairRefusesAStoreThatDoesNotFit(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, func(cfg *consensusd.Config) { cfg.LogTailEntries = 0 })
	m := c.leader()
	propose(t, m, "a")
	old := m.store.describe()
	propose(t, m, slices.Repeat([]string{"b"}, 200)...)
	c.eventually("the log is truncated", func() bool { return m.status().First > old.After.Index+1 })
	m.halt()
	m.markLost()
	foreign := m.store.describe()
	foreign.ClusterId = 1
	for want, store := range map[string]*consensuspb.DeliverStart{"store snapshot --accept-loss": old, "different history": foreign, "lacks entries that the log no longer has": {}} {
		_, err := consensusd.RepairLog(m.cfg.DataDir, store, discard, nil)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the repair returned %v, want %q", err, want)
		}
		if info, err := consensusd.InspectLog(m.cfg.DataDir, discard, nil); err != nil || !info.Lost || info.Status.Epoch != 1 {
			t.Errorf("the refusal has changed the log to %+v, %v", info, err)
		}
	}
}
