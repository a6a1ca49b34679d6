package stored

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/transfer"
)

// fence is why a store serves nothing.
type fence struct {
	reason string
	member atomic.Uint64 // 0 until consensusd has named it
}

// reasonOf returns the text of an error in one line. Several tasks of an instance report the same failure,
// so a line that is part of another line is omitted.
func reasonOf(err error) string {
	var lines []string
	for line := range strings.SplitSeq(err.Error(), "\n") {
		if !slices.ContainsFunc(lines, func(l string) bool { return strings.Contains(l, line) }) {
			lines = append(slices.DeleteFunc(lines, func(l string) bool { return strings.Contains(line, l) }), line)
		}
	}
	return strings.Join(lines, "; ")
}

// fence keeps the store from serving until its data has been replaced.
func (r *repair) fence() {
	r.saveNote()
	r.fenced.Store(&fence{reason: r.note.Reason})
	r.log.Error("the store is fenced and serves no requests until it is repaired", "cause", r.note.Reason)
}

// saveNote makes the fence outlast a restart. A full or failing disk must not prevent the repair, so a
// failure is only logged.
func (r *repair) saveNote() {
	err := r.dir.Fence(*r.note)
	if err != nil && !r.unsaved {
		r.log.Warn("saving the fence failed; the store stays fenced and tries again", "err", err)
	}
	r.unsaved = err != nil
}

// alarmDisarmed raises the CORRUPT alarm of a fenced store once for each member ID and epoch. It reports
// whether a peer has seen the alarm disarmed since.
func (r *repair) alarmDisarmed(ctx context.Context, local *consensuspb.Status, peers []transfer.Peer) bool {
	member, note := local.MemberId, r.note
	r.fenced.Load().member.Store(member)
	if note.Member != 0 && (note.Member != member || note.Epoch != local.Epoch) {
		note.Raised = 0
	}
	note.Member, note.Epoch = member, local.Epoch
	sources := transfer.Sources(peers, logid.Index(note.Raised))
	listed := slices.ContainsFunc(sources, func(p transfer.Peer) bool { return slices.Contains(p.Status.FencedMembers, member) })
	switch {
	case len(sources) == 0: // no store could apply the alarm
		return false
	case note.Raised > 0:
		return !listed
	}
	// An alarm that is already listed may belong to the previous repair, so its index would prove nothing.
	index, err := r.announce(ctx, member, mvcc.Fenced, true)
	if err == nil {
		note.Raised = index
		r.saveNote()
	} else if ctx.Err() == nil {
		r.log.Warn("raising the CORRUPT alarm of the fenced store failed; retrying", "err", err)
	}
	return false
}
