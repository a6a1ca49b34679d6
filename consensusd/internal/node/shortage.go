package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quartet-kv/quartet/services/errs"
)

const (
	ampleRoom   = 128 << 20       // a full log then holds the writes between two checkpoints of a store
	stallDelay  = 6 * time.Second // by default, a full log waits up to 5 s for a checkpoint
	unsyncedMax = 15 * time.Second
)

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
	stalled := n.uncommitted.tick(n.commit, full || n.lead == n.cfg.ID.Member && n.commit < n.last, n.cfg.Tick) >= stallDelay
	if stalled && n.commit < n.last {
		writes = "a majority of the members does not write new log entries, as with full or stalled disks"
	} else if stalled {
		writes = "a Raft log is full, and the stores have not synced enough to truncate it"
	}
	n.shortages.Store([2]string{log, writes})
}
