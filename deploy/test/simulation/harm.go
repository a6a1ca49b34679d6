package simulation

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"syscall"

	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// harm is a set of things that have happened to a member. It decides which repairs and exits are explained.
type harm uint32

const (
	// wiped means that a directory was removed while its daemon was stopped.
	wiped harm = 1 << iota
	// brokenLog and brokenStore mean that files were corrupted, unreadable, or removed while they were open.
	brokenLog
	brokenStore
	// rolledBack means that only this member has returned to earlier files.
	rolledBack
	// mountedLate means that a volume has appeared below a running process.
	mountedLate
	// lostWrites means that the cluster has lost acknowledged writes.
	lostWrites
	// failedChange means that a write, a sync or a rename has failed.
	failedChange
	// mixedUp means that the operator has given the member a directory that does not belong to it.
	mixedUp
)

// routineFaults are the faults of the recovery tables that need no harm.
var routineFaults = []string{"slow start", "truncated log", "the data directory has no Raft log", "the Raft log belongs to a former member"}

// causes has the kinds of harm that explain each other fault of the recovery tables. Nothing explains a missing fault.
var causes = map[string]harm{
	"bad index":      brokenStore | failedChange,
	"stale manifest": brokenStore,
	"corrupt":        brokenStore,
	"removed files":  brokenStore | mountedLate,
	"mismatch":       lostWrites | mixedUp,
	"diverged":       brokenStore, // a store reports an unreadable record of its fencing under this name

	"the Raft log is corrupt or unreadable":                             brokenLog | failedChange,
	"the Raft log has lost entries":                                     brokenLog | rolledBack | mountedLate | lostWrites | mixedUp,
	"the Raft log has committed entries that the cluster has abandoned": lostWrites,
	"the cluster was recovered while this member was joining it":        lostWrites,
}

// broken returns the harm of damaged files in a part of the data directory.
func broken(part string) harm {
	return map[string]harm{"consensus": brokenLog, "store": brokenStore, "": brokenLog | brokenStore}[part]
}

// suffer records a harm of the machine's member until the end of the round.
func (m *machine) suffer(h harm) {
	m.member.harms.Or(uint32(h))
	if h&lostWrites != 0 {
		m.world.mayConflict.Store(true)
	}
}

// explains reports whether the machine's member has suffered one of the harms. For the fixed seeds, any action of the
// operator explains everything.
func (m *machine) explains(h harm) bool {
	if !m.world.settings.Extended {
		h |= ^failedChange
	}
	return harm(m.member.harms.Load())&h != 0
}

// mayFollowIsolatedMember reports whether the machine runs a separate gateway, which chooses among its seeds, in a round in
// which a member has had a wrong directory.
func (m *machine) mayFollowIsolatedMember() bool {
	isMixedUp := func(host *machine) bool { return harm(host.harms.Load())&mixedUp != 0 }
	return m.runs == runsGatewayd && slices.ContainsFunc(m.world.machines, isMixedUp)
}

// mayEndWith reports whether the manual gives a reason for this end of the process.
func (p *process) mayEndWith(err error) bool {
	m := p.machine
	says := func(text string) bool { return strings.Contains(err.Error(), text) }
	switch {
	case p.running.Err() != nil && (err == nil || errors.Is(err, context.Canceled)):
		return true
	case !m.world.settings.Extended && (p.changeFailed.Load() || p.readFailed.Load() || p.lostFiles.Load()):
		return true
	case err == nil:
		return false
	case m.member.mayRefuse.Load():
		return true
	}
	return errors.Is(err, errs.ErrMemberRemoved) ||
		(p.changeFailed.Load() && (says(syscall.EIO.Error()) || says(syscall.ENOSPC.Error()))) ||
		(p.readFailed.Load() && says(syscall.EIO.Error()) && says("/consensus/")) || // even a new log may be unreadable
		(p.lostFiles.Load() && errors.Is(err, fs.ErrNotExist)) ||
		(p.sawFullDisk.Load() && says("swap the engine")) ||
		((m.explains(lostWrites|mixedUp) || m.mayFollowIsolatedMember()) && errors.Is(err, cluster.ErrReplaced)) ||
		(m.explains(mountedLate) && errors.Is(err, datadir.ErrReplaced))
}
