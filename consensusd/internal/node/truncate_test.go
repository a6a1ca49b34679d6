package node_test

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/quartet-kv/quartet/consensusd/internal/node"
)

func TestLeaderOfASmallLogReleasesOnlyWhatEachStoreHasSynced(t *testing.T) {
	w := newWorld(t, 1, 3, func(c *node.Config) { c.LogTailEntries = 0 })
	lead, _ := w.quiet()
	for _, slow := range w.machines {
		slow.store.lazy = true
		err := lead.node.Offer([]byte("applied, but not synced"))
		if err != nil {
			t.Fatal(err)
		}
		w.quiet()
		if lead.report.Truncate != uint64(slow.store.synced) {
			t.Errorf("the leader released the index %d, and store %d has synced %d", lead.report.Truncate, slow.id, slow.store.synced)
		}
		slow.store.lazy = false
	}
}

func TestSnapshotWaitsUntilTheStoreHasSyncedItsIndex(t *testing.T) {
	const index = 50
	w := newWorld(t, 1, 3)
	lead, others := w.quiet()
	m := others[0]
	term := lead.term()
	m.store.entries = make([]*raftpb.Entry, index) // all applied
	meta := &raftpb.SnapshotMetadata{Index: new(uint64(index)), Term: &term, ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3}}}
	snapshot := &raftpb.Message{Type: raftpb.MsgSnap.Enum(), From: &lead.id, To: &m.id, Term: &term, Snapshot: &raftpb.Snapshot{Metadata: meta}}
	m.node.Take(lead.id, []*raftpb.Message{snapshot}, nil)
	for _, synced := range []int{index - 1, index} {
		m.store.synced = synced
		m.node.StoreMoved()
		if (m.node.Commit() == index) != (synced == index) || m.report.Snapshot != index {
			t.Errorf("synced %d of %d: commit index %d, reported snapshot %d", synced, index, m.node.Commit(), m.report.Snapshot)
		}
	}
}
