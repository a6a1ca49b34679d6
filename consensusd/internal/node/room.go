package node

import "go.etcd.io/raft/v3/raftpb"

// entryOverheadBytes is at least what the log stores for an entry besides its data.
const entryOverheadBytes = 64

// logLimits are the sizes of the local log at which the member acts. They follow from the configuration and from the room
// on the log's disk. The package comment describes them under Truncation.
type logLimits struct {
	tail    uint64 // the most that stays of the entries that nobody needs
	lending uint64 // from here, nothing is kept for other members
	full    uint64 // from here, no tail stays, and a leader rejects proposals
	closed  uint64 // from here, a follower ignores new entries
}

func (n *Node) logLimits() logLimits {
	room := n.deps.Storage.Room()
	return logLimits{
		tail:    min(n.cfg.LogTailBytes, room/16),
		lending: room / 4,
		full:    min(n.cfg.LogBytesMax, room/2),
		closed:  room - room/4,
	}
}

// logBytes returns the size that the log will have when all received entries have been written.
func (n *Node) logBytes() uint64 {
	queued := n.appender.queued.Load() // read first, so that an append that ends now is not missed
	return n.steppedBytes + uint64(queued) + n.deps.Storage.Size()
}

// onAppend gives an append to Raft, with its entries only if the log has room for them. The leader sends dropped entries
// again, as after a lost message.
func (n *Node) onAppend(m *raftpb.Message) {
	if n.lacksRoom(m) {
		if n.commit >= n.last {
			return // a response would only make the leader repeat the entries at once
		}
		// The log cannot be truncated beyond its commit index, and a leader advances that index only after a response.
		m.Entries = nil
	}
	n.steppedBytes += storedBytes(m.Entries)
	n.step(m)
}

// lacksRoom reports whether the entries of an append must wait for a truncation. No truncation frees uncommitted entries,
// so an append that replaces entries never waits. Nor does an append that leads up to the leader's first entry if all
// committed entries are gone, because the leader commits nothing before that entry.
func (n *Node) lacksRoom(m *raftpb.Message) bool {
	replaces := m.GetIndex() < n.last
	blocksCommit := m.GetLogTerm() < m.GetTerm() && n.cluster.truncated > m.GetCommit()
	return len(m.Entries) > 0 && !replaces && !blocksCommit && n.logBytes() >= n.logLimits().closed
}

// storedBytes estimates the space that entries take in the log.
func storedBytes(entries []*raftpb.Entry) (bytes uint64) {
	for _, e := range entries {
		bytes += uint64(len(e.Data)) + entryOverheadBytes
	}
	return bytes
}
