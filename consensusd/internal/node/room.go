package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/quartet-kv/quartet/services/lib/errs"
)

const (
	entryOverheadBytes = 64              // at least what the log stores for an entry besides its data
	ampleRoom          = 128 << 20       // a full log then holds the writes between two checkpoints of a store
	stallDelay         = 6 * time.Second // by default, a full log waits up to 5 s for a checkpoint
	unsyncedMax        = 15 * time.Second
)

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

// standstill measures for how long an index has not advanced although it should.
type standstill struct{ index, ticks uint64 }

func (s *standstill) tick(index uint64, due bool, tick time.Duration) time.Duration {
	s.ticks++
	if !due || index != s.index {
		*s = standstill{index: index}
	}
	return time.Duration(s.ticks) * tick
}

// SetSpace records the size and the free bytes of the log's disk. The log's own growth causes no shortage, because its
// bytes count as room, and it always leaves an eighth of the room free.
func (n *Node) SetSpace(ctx context.Context, size, free uint64) {
	_ = n.do(ctx, func() { // not needed after the end
		n.fitness.room = free + min(n.deps.Storage.Size(), 7*min(free, ampleRoom))
		n.fitness.short = n.fitness.room < min(ampleRoom, size/4)
	})
}

// Shortages returns log_shortage and write_stall of the status, as of the last tick. It does not block.
func (n *Node) Shortages() (log, writes string) {
	texts, _ := n.shortages.Load().([2]string)
	return texts[0], texts[1]
}

func (n *Node) tickShortages() {
	var log, writes string
	limit := n.logLimits().full
	filling := n.logBytes() >= limit-limit/4 && n.cluster.quorumSynced < n.delivered
	if n.unsynced.tick(n.cluster.quorumSynced, filling, n.cfg.Tick) >= unsyncedMax {
		log = fmt.Sprintf("cannot truncate its Raft log, which is full at %d MiB (--log-bytes-max, or half of the room on its disk)", limit>>20)
	} else if n.fitness.short {
		log = fmt.Sprintf("has only %d MiB of room for its Raft log", n.fitness.room>>20)
	}
	full := errors.Is(n.refusal(n.term), errs.ErrTooManyRequests)
	stalled := n.uncommitted.tick(n.commit, full || (n.lead == n.cfg.ID.Member && n.commit < n.last), n.cfg.Tick) >= stallDelay
	if stalled && n.commit < n.last {
		writes = "a majority of the members does not write new log entries, as with full or stalled disks"
	} else if stalled {
		writes = "a Raft log is full, and the stores have not synced enough to truncate it"
	}
	n.shortages.Store([2]string{log, writes})
	n.updateView()
}
