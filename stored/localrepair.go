package stored

import (
	"context"

	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/recovery"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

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
