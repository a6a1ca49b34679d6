package node

import (
	"errors"
	"fmt"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// A snapshot holds a position and the membership, and none of the state: that
// goes from store to store. So whoever gets one keeps it until its own store has
// synced as much, and only then gives it to raft, which acknowledges it at once.
// An acknowledged snapshot is therefore as good as the entries it stands for.

// snapshots are the two sides of it.
type snapshots struct {
	// held waits for the own store; nil is none.
	held *raftpb.Message
	// state is the membership of the last snapshot that was held.
	state membership.State
	// sent is, on the leader, how many ticks ago a member was sent one.
	sent map[uint64]int
}

// snapshotTailBytes bounds what of the log lies behind a snapshot, and so what a new
// member is sent by the leader before it follows.
const snapshotTailBytes = 8 << 20

// raftStorage is the Storage as raft has it: any member can be told the present
// membership, whatever the log was truncated by.
type raftStorage struct {
	Storage
	node *Node
}

// Snapshot implements raft.Storage. It stands back from the end of the log by the
// tail that is kept, so that other stores have as much already, and a store that
// was filled for one leader need not be filled again for the next; but by no more
// bytes than its receiver can soon be sent. It cannot stand before the last change
// of the membership. The caller holds the lock.
func (s raftStorage) Snapshot() (*raftpb.Snapshot, error) {
	n := s.node
	if n.state.Index > n.delivered {
		return nil, raft.ErrSnapshotTemporarilyUnavailable // the conf state is behind
	}
	first, err := s.FirstIndex()
	if err != nil {
		return nil, err
	}
	index := n.delivered - min(n.delivered, n.cfg.LogTailEntries)
	if tail := s.TailStart(snapshotTailBytes); tail > index+1 {
		index = min(tail-1, n.delivered)
	}
	index = max(index, first-1, n.state.Index, 1)
	term, err := s.Term(index)
	if errors.Is(err, raft.ErrCompacted) {
		return nil, raft.ErrSnapshotTemporarilyUnavailable // truncated since
	}
	if err != nil {
		return nil, err
	}
	st := n.state.Status()
	st.Lineage = n.lineage.UpTo(logid.Index(index)).Proto()
	data, err := proto.Marshal(st)
	if err != nil {
		return nil, err
	}
	return &raftpb.Snapshot{Data: data, Metadata: &raftpb.SnapshotMetadata{Index: &index, Term: &term, ConfState: n.conf}}, nil
}

// Term implements raft.Storage. A leader asks for that of index 0 when a member has
// nothing at all. Such a one is sent a snapshot, unless there is little to send, so
// that its state comes from another store, and not through the leader's log.
func (s raftStorage) Term(i uint64) (uint64, error) {
	if i == 0 && s.node.role == raft.StateLeader && s.TailStart(snapshotTailBytes) > 1 {
		return 0, raft.ErrCompacted
	}
	return s.Storage.Term(i)
}

// readFailure carries an error of the storage through raft, which would panic with it anyway.
// Node.do recovers it and Run returns it, so that the process stops without a stack trace.
type readFailure struct{ error }

// Entries implements raft.Storage.
func (s raftStorage) Entries(lo, hi, maxSize uint64) ([]*raftpb.Entry, error) {
	entries, err := s.Storage.Entries(lo, hi, maxSize)
	if err != nil && !errors.Is(err, raft.ErrCompacted) && !errors.Is(err, raft.ErrUnavailable) {
		panic(readFailure{err})
	}
	return entries, err
}

// holdSnapshot keeps a snapshot from Raft until the local store has synced its index.
func (n *Node) holdSnapshot(m *raftpb.Message) {
	index := m.GetSnapshot().GetMetadata().GetIndex()
	if index > n.delivered {
		n.deps.Log.Info("received a Raft snapshot; waiting for the local store to reach its index", "peer", fmt.Sprintf("%x", m.GetFrom()), "index", index, "delivered", n.delivered)
		if st := (&consensuspb.Status{}); proto.Unmarshal(m.GetSnapshot().GetData(), st) == nil {
			n.snapshots.state = membership.StateOf(st)
			n.updateView() // before the store chooses a source
		}
		n.deps.Hub.Await(index)
	}
	n.snapshots.held = m
	n.maybeTakeSnapshot()
}

// maybeTakeSnapshot gives raft the snapshot that waits, if the own store has synced
// as much. It is called whenever the store says where it is.
func (n *Node) maybeTakeSnapshot() {
	m := n.snapshots.held
	if m == nil {
		return
	}
	index := m.GetSnapshot().GetMetadata().GetIndex()
	if index > n.delivered && uint64(n.deps.Hub.Progress().OwnSynced) < index {
		return
	}
	n.snapshots.held = nil
	n.deps.Hub.Await(0)
	n.step(m)
}

// restore is the beginning of the log from a snapshot that is on disk now.
func (n *Node) restore(s *raftpb.Snapshot) {
	index, term := s.GetMetadata().GetIndex(), s.GetMetadata().GetTerm()
	if index <= n.delivered {
		return
	}
	st := &consensuspb.Status{}
	if err := proto.Unmarshal(s.Data, st); err != nil {
		panic(fmt.Sprintf("decode the membership of the snapshot at %d: %v", index, err))
	}
	n.deps.Log.Info("installed a Raft snapshot", "index", index, "term", term)
	n.delivered, n.deliveredTerm = index, term
	n.conf = s.GetMetadata().GetConfState()
	n.deps.Hub.Restart(index)
	if state := membership.StateOf(st); state.Index > n.state.Index {
		n.setState(state)
	}
	n.saveMeta(0)
}

// checkSnapshots, on the leader, sends again what was lost: a member that was sent
// a snapshot says with its heartbeats that it keeps it. It is called each tick.
func (n *Node) checkSnapshots() {
	if n.role != raft.StateLeader {
		clear(n.snapshots.sent)
		return
	}
	var lost []uint64
	n.raw.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if pr.State != tracker.StateSnapshot {
			delete(n.snapshots.sent, id)
			return
		}
		if n.snapshots.sent[id]++; n.snapshots.sent[id] <= n.cfg.ElectionTicks || !n.heardWithin(id, handoverFresh) {
			return
		}
		if r := n.cluster.reports[id]; r != nil && r.Snapshot != pr.PendingSnapshot {
			lost = append(lost, id)
		}
	})
	for _, id := range lost {
		delete(n.snapshots.sent, id)
		n.raw.ReportSnapshot(id, raft.SnapshotFailure)
	}
}
