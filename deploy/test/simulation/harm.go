package simulation

import (
	"context"
	"errors"
	"io/fs"
	"strings"
	"syscall"

	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/datadir"
	"github.com/quartet-kv/quartet/services/errs"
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
)

// routineFaults are the faults of the recovery tables that need no harm.
var routineFaults = []string{"slow start", "truncated log", "the data directory has no Raft log", "the Raft log belongs to a former member"}

// causes has the kinds of harm that explain each other fault of the recovery tables. Nothing explains a missing fault.
var causes = map[string]harm{
	"bad index":      brokenStore | failedChange,
	"stale manifest": brokenStore,
	"corrupt":        brokenStore,
	"removed files":  brokenStore | mountedLate,
	"mismatch":       lostWrites,
	"diverged":       brokenStore, // a store reports an unreadable record of its fencing under this name

	"the Raft log is corrupt or unreadable":                             brokenLog | failedChange,
	"the Raft log has lost entries":                                     brokenLog | rolledBack | mountedLate | lostWrites,
	"the Raft log has committed entries that the cluster has abandoned": lostWrites,
	"the cluster was recovered while this member was joining it":        lostWrites,
}

// broken returns the harm of damaged files in a part of the data directory.
func broken(part string) harm {
	return map[string]harm{"consensus": brokenLog, "store": brokenStore, "": brokenLog | brokenStore}[part]
}

// suffer records a harm of the machine's member until the end of the round.
func (m *machine) suffer(h harm) { m.member.harms.Or(uint32(h)) }

// explains reports whether the machine's member has suffered one of the harms. For the fixed seeds, any action of the
// operator explains everything.
func (m *machine) explains(h harm) bool {
	if !m.world.settings.Extended {
		h |= ^failedChange
	}
	return harm(m.member.harms.Load())&h != 0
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
	}
	return errors.Is(err, errs.ErrMemberRemoved) ||
		p.changeFailed.Load() && (says(syscall.EIO.Error()) || says(syscall.ENOSPC.Error())) ||
		p.readFailed.Load() && says(syscall.EIO.Error()) && says("/consensus/") || // even a new log may be unreadable
		p.lostFiles.Load() && errors.Is(err, fs.ErrNotExist) ||
		p.sawFullDisk.Load() && says("swap the engine") ||
		m.explains(lostWrites) && errors.Is(err, cluster.ErrReplaced) ||
		m.explains(mountedLate) && errors.Is(err, datadir.ErrReplaced)
}
