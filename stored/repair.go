package stored

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/recovery"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
	"github.com/quartet-kv/quartet/stored/internal/transfer"
)

// repair is one recovery of a store, from a fault until the next instance.
type repair struct {
	*Stored
	cause error
	// last describes the data of the instance that has failed. It is zero if there was none.
	last recovery.Store
	// empty is true if that instance had no data.
	empty  bool
	note   *datadir.FenceNote // nil unless the store is fenced
	damage *recovery.Damage
	// unsaved is true while the note is not on the disk, and failed after a state transfer has failed.
	unsaved, failed bool

	// local and sources belong to the latest evidence.
	local   *consensuspb.Status
	sources []transfer.Peer

	began, logDue time.Duration
	opens         int
	polls, pauses *clock.Backoff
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
	r.setHealth(true) // the repair may need a gateway, whose start may wait for this store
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
	sources := transfer.Sources(peers, local, logid.Index(note.Raised))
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

// progressLogInterval is the time between two log lines of a conversion or a rebuild.
const progressLogInterval = 5 * time.Second

// open converts the store if it has data format 1, drops its index if rebuild is true, and replays its
// segments, into the index of another engine if a swap is due. If ctx ends, the next start does the rest.
func (r *repair) open(ctx context.Context, rebuild bool) (*rowstore.Store, error) {
	defer r.activity.Store(nil)
	r.waiting.Store(nil)
	start, proceed := time.Now(), r.reportProgress(ctx)
	if r.dir.IsFormat1() {
		r.log.Info("converting the store to data format 3; it serves no requests until that is done")
		if err := r.dir.Upgrade(proceed); err != nil {
			return nil, err
		}
		r.log.Info("the store has data format 3", "took", time.Since(start))
	}
	if rebuild {
		if errors.Is(r.cause, rowstore.ErrSpilled) {
			r.log.Warn("the store stopped during a large delete; it rebuilds its index and serves no requests until that is done")
		} else {
			r.log.Error("the index is corrupt; the store rebuilds it from its segments and serves no requests until that is done", "err", r.cause)
			r.rebuilds.Add(1)
		}
		if err := errors.Join(proceed(datadir.StepRebuild, 0, 0), r.dir.DropIndex()); err != nil {
			return nil, err
		}
	}
	if r.swapTo != nil {
		return r.swap(proceed)
	}
	rows, err := r.dir.Open(proceed)
	if err == nil {
		r.log.Info("the index is complete", "took", time.Since(start))
	}
	return rows, err
}

// reportProgress returns a datadir.ProceedFunc that updates the status, logs, and stops when ctx ends.
func (s *Stored) reportProgress(ctx context.Context) datadir.ProceedFunc {
	var logged time.Time
	var loggedStep string
	return func(step string, done, total int64) error {
		percent := 100 * done / max(total, 1)
		activity := fmt.Sprintf("%s (%d%%)", step, percent)
		s.activity.Store(&activity)
		if step != loggedStep || time.Since(logged) >= progressLogInterval {
			s.log.Info(step, "percent", percent)
			logged, loggedStep = time.Now(), step
		}
		return ctx.Err()
	}
}

// survey reads all segments to find the repairs that need no other member.
func (r *repair) survey(ctx context.Context) {
	defer r.activity.Store(nil)
	r.waiting.Store(nil)
	r.blocked.Store(false)
	found, err := r.dir.Survey(r.reportProgress(ctx))
	if err != nil {
		r.log.Info("searching the segments failed; the repair does not use them", "err", err)
		found = datadir.Damage{}
	}
	r.damage = &recovery.Damage{Intact: found.Intact, Obsolete: found.Obsolete, Reached: found.Position.Log.Index}
	if found.Resume.Stamp > 0 {
		r.damage.Resume = found.Resume.Log
	}
	r.began = r.deps.Clock.Now() // the survey was no wait
}

// repairLocally carries out Verify, Excise, Rewind or Replay for a fenced store. Each is tried once. After a
// failure the result is nil, and the store stays fenced.
func (r *repair) repairLocally(ctx context.Context, action recovery.Action) *rowstore.Store {
	defer r.activity.Store(nil)
	r.waiting.Store(nil)
	r.blocked.Store(false)
	r.damage.Tried = append(r.damage.Tried, action)
	method, run := "replay the whole Raft log", r.dir.StartOver
	switch action {
	case recovery.Verify:
		method, run = "verify the files, which are readable again", r.dir.Verify
	case recovery.Excise:
		method, run = "drop obsolete records", r.dir.Excise
	case recovery.Rewind:
		method, run = "replay the Raft log from an earlier checkpoint", r.dir.Rewind
	}
	r.log.Info("local repair started", "method", method)
	rows, err := run(r.reportProgress(ctx))
	if err != nil {
		// A shutdown may have interrupted only the opening of the repaired store, which must stay unfenced.
		if ctx.Err() == nil {
			r.log.Warn("the local repair failed; the store stays fenced", "method", method, "err", err)
			r.damage.Failure = reasonOf(err)
			r.saveNote()
		}
		return nil
	}
	r.recordRepair(r.note.Reason)
	r.fenced.Store(nil)
	return rows
}
