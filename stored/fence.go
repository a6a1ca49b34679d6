package stored

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// fence is why a store serves nothing.
type fence struct {
	reason string
	member atomic.Uint64 // 0 until consensusd has named it
}

// fencePoll is how often a fenced store asks whether its alarm was disarmed.
const fencePoll = time.Second

// fence keeps a store that must not be believed from serving and from being copied, over
// restarts too, and raises its alarm. When an operator disarms the alarm,
// fence returns an empty store. What was there is kept aside until the new
// state is complete. When ctx ends there is neither a store nor an error.
func (s *Stored) fence(ctx context.Context, reason error) (*rowstore.Store, error) {
	note, err := s.dir.Fenced()
	if note == nil && err == nil {
		note = &datadir.FenceNote{Reason: reason.Error()}
		err = s.dir.Fence(*note)
	}
	if err != nil {
		return nil, errors.Join(reason, err)
	}
	f := &fence{reason: note.Reason}
	s.fenced.Store(f)
	s.log.Error("the store is corrupt and serves no requests; disarm its CORRUPT alarm to copy the data from another member, or restore a snapshot if there is none", "err", reason)
	for ; ; _ = clock.Sleep(ctx, fencePoll) {
		if ctx.Err() != nil {
			return nil, nil
		}
		disarmed, err := s.alarmDisarmed(ctx, f, note)
		if err != nil && ctx.Err() == nil {
			s.log.Warn("raising or checking the CORRUPT alarm of the fenced store failed; retrying", "err", err)
		}
		if disarmed {
			break
		}
	}
	s.log.Info("the CORRUPT alarm was disarmed; the store replaces its data")
	if err := s.dir.PutAside(); err != nil {
		return nil, err
	}
	if err := s.dir.Unfence(); err != nil {
		return nil, err
	}
	s.fenced.Store(nil)
	return s.dir.Open(datadir.Quietly)
}

// alarmDisarmed raises the store's alarm if necessary, and reports whether a peer has seen it disarmed.
func (s *Stored) alarmDisarmed(ctx context.Context, f *fence, note *datadir.FenceNote) (bool, error) {
	peers, cluster, err := s.receiver.Peers(ctx)
	if err != nil {
		return false, err
	}
	f.member.Store(cluster.MemberId)
	for _, p := range peers {
		status, err := p.Status(ctx)
		if err != nil || status.Filling || status.Fenced != "" || status.Applied.GetIndex() < note.Raised {
			continue
		}
		listed := slices.Contains(status.FencedMembers, cluster.MemberId)
		if note.Raised > 0 {
			return !listed, nil
		}
		if listed { // by an earlier process, which did not live to note it
			note.Raised = status.Applied.GetIndex()
			return false, s.dir.Fence(*note)
		}
	}
	if note.Raised > 0 {
		return false, nil
	}
	if note.Raised, err = s.announce(ctx, cluster.MemberId, mvcc.Fenced, true); err != nil {
		return false, err
	}
	return false, s.dir.Fence(*note)
}
