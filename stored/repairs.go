package stored

import (
	"context"
	"time"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
)

// turnTTL is how long a repair without progress keeps other stores from starting theirs.
const turnTTL = time.Minute

// renewTurn announces in the status that this store is being repaired.
func (s *Stored) renewTurn() { s.turnEnds.Store(new(s.deps.Clock.Now() + turnTTL)) }

func (s *Stored) hasTurn() bool {
	ends := s.turnEnds.Load()
	return ends != nil && s.deps.Clock.Now() < *ends
}

// loadRepairs reads the repairs of earlier processes, and the stores that they kept.
func (s *Stored) loadRepairs() {
	repairs, err := s.dir.Repairs()
	if err != nil {
		s.log.Warn("reading the list of repairs failed; earlier repairs do not count toward the daily limit", "err", err)
	}
	s.repairs.Store(&repairs)
	s.kept.Store(new(s.dir.Kept()))
}

// recordRepair logs a finished repair, and counts it toward the daily limit.
func (s *Stored) recordRepair(cause string) {
	s.removed = false
	now := time.Now()
	repairs := append(s.repairs.Load().Recent(now), datadir.Repair{Time: now, Cause: cause})
	if err := s.dir.SaveRepairs(repairs); err != nil {
		s.log.Warn("saving the list of repairs failed; a restart forgets this repair", "err", err)
	}
	s.repairs.Store(&repairs)
	s.log.Warn("the store has repaired itself; check the disk and the memory of the machine", "cause", cause, "repairs_in_24h", len(repairs))
}

// recordRemoval records the repair after a removal of files, once the Raft log continues from the instance.
// It returns when ctx ends.
func (s *Stored) recordRemoval(ctx context.Context, in *instance) error {
	select {
	case <-in.pipeline.Accepted():
		if s.removed {
			s.recordRepair(errRemoved.Error())
		}
	case <-ctx.Done():
	}
	<-ctx.Done()
	return nil
}

// describeRepairs adds the present and the past repairs to a status.
func (s *Stored) describeRepairs(status *storepb.Status) {
	status.Waiting, status.Transfer, status.Kept = valueOf(s.waiting.Load()), valueOf(s.transfer.Load()), valueOf(s.kept.Load())
	status.Repairing, status.RepairBlocked = s.hasTurn(), s.blocked.Load()
	for _, r := range valueOf(s.repairs.Load()) {
		status.Repairs = append(status.Repairs, &storepb.Repair{Time: r.Time.Unix(), Cause: r.Cause})
	}
}

// valueOf returns *p, or the zero value if p is nil.
func valueOf[T any](p *T) (value T) {
	if p != nil {
		value = *p
	}
	return value
}
