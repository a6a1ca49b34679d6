package node

import (
	"hash/crc32"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/quartet-kv/quartet/proto/peerpb"
)

// If the disks of a quorum are rolled back, that quorum commits new entries in the place of entries that another
// member has committed. Raft assumes that this cannot happen: the member would acknowledge entries that it does not
// have. This file detects such conflicts before Raft sees a message. Package heal decides which member gives way.

// sumBytesMax limits the bytes of a payload that a fingerprint covers. A payload begins with its session and its
// sequence number.
const sumBytesMax = 4 << 10

// sumOf returns the checksum of an entry's payload, or 0 if it has none. Membership changes have no checksum,
// because the members' first entries may differ in the names of their peers.
func sumOf(e *raftpb.Entry) uint32 {
	if e.GetType() != raftpb.EntryNormal || len(e.Data) == 0 {
		return 0
	}
	return crc32.Update(uint32(len(e.Data)), crc32.IEEETable, e.Data[:min(len(e.Data), sumBytesMax)]) | 1
}

// sumAt is sumOf for an entry on the disk. It returns 0 if the entry cannot be read, or has been overwritten.
func (n *Node) sumAt(index, term uint64) uint32 {
	if entries, err := n.deps.Storage.Entries(index, index+1, 0); err == nil && len(entries) == 1 && entries[0].GetTerm() == term {
		return sumOf(entries[0])
	}
	return 0
}

// fingerprint returns the fingerprint of the last delivered entry.
func (n *Node) fingerprint() *peerpb.Fingerprint {
	if n.committed.GetIndex() != n.delivered {
		n.committed = &peerpb.Fingerprint{Index: n.delivered, Term: n.deliveredTerm, Sum: n.sumAt(n.delivered, n.deliveredTerm)}
	}
	return n.committed
}

// contradicts reports whether the log has another entry in the place of one that is committed, or that the present
// leader has. Another term is a conflict only if the local entry is committed. Another payload in the same term
// always is.
func (n *Node) contradicts(index, term uint64, sum uint32) bool {
	local, err := n.deps.Storage.Term(index)
	switch {
	case index == 0 || err != nil:
		return false
	case local != term:
		return index <= n.delivered
	case sum == 0:
		return false
	}
	localSum := n.sumAt(index, term)
	return localSum != 0 && localSum != sum
}

// conflicts reports whether a peer's batch shows that its log conflicts with the local one.
func (n *Node) conflicts(messages []*raftpb.Message, report *peerpb.Report) bool {
	if f := report.GetCommitted(); f != nil && report.Self != nil && n.contradicts(f.Index, f.Term, f.Sum) {
		return true
	}
	for _, m := range messages {
		switch t := m.GetType(); {
		case t == raftpb.MsgApp && m.GetTerm() >= n.term && n.appendConflicts(m):
			return true
		case t == raftpb.MsgAppResp && n.role == raft.StateLeader && m.GetTerm() == n.term && !m.GetReject() && m.GetIndex() > n.last:
			return true // the follower has committed more than its leader has
		}
	}
	return false
}

// appendConflicts compares the entries of an append with those that the log already has at their indexes.
func (n *Node) appendConflicts(m *raftpb.Message) bool {
	if m.GetIndex() < n.delivered && n.contradicts(m.GetIndex(), m.GetLogTerm(), 0) {
		return true
	}
	for _, e := range m.Entries {
		if e.GetIndex() > n.last {
			break
		}
		if n.contradicts(e.GetIndex(), e.GetTerm(), sumOf(e)) {
			return true
		}
	}
	return false
}
