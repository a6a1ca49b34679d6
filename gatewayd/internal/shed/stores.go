package shed

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/errs"
)

// errNoNote is a local error for cluster.Ask, which then waits only briefly for the other stores.
var errNoNote = fmt.Errorf("the store has no such note: %w", errs.ErrFollowBehind)

// Stores makes the calls of the Handover service. It is safe for concurrent use.
type Stores struct {
	Directory *cluster.Directory
	// Member returns the member whose store is asked first.
	Member func() uint64
}

// each calls all stores that are not ejected, concurrently. It waits for them, and returns their errors.
func (s Stores) each(call func(member uint64, board storepb.HandoverClient) error) error {
	members := s.Directory.View().Members
	failures := make([]error, len(members))
	var calls sync.WaitGroup
	for i, m := range members {
		if m.StoreEjected {
			continue
		}
		calls.Go(func() {
			board, err := s.Directory.Handover(m.Id)
			if err == nil {
				err = call(m.Id, board)
			}
			failures[i] = err
		})
	}
	calls.Wait()
	return errors.Join(failures...)
}

// LeaveNotes gives notes to all stores, so that the next gateway can use any of them.
func (s Stores) LeaveNotes(ctx context.Context, notes []*storepb.WatchNote) error {
	r := &storepb.LeaveNotesRequest{Notes: notes}
	return s.each(func(_ uint64, board storepb.HandoverClient) error {
		_, err := board.LeaveNotes(ctx, r)
		return err
	})
}

// FindNote returns the note that has a watcher, or an error. A store without that note may have restarted, so the other
// stores are asked too.
func (s Stores) FindNote(ctx context.Context, id []byte) (*storepb.WatchNote, error) {
	return cluster.Ask(ctx, s.Directory, cluster.Request{Prefer: s.Member()}, func(ctx context.Context, member uint64) (*storepb.WatchNote, error) {
		board, err := s.Directory.Handover(member)
		if err != nil {
			return nil, err
		}
		note, err := board.FindNote(ctx, &storepb.FindNoteRequest{Id: id})
		if err == nil && len(note.Ids) == 0 {
			return nil, errNoNote
		}
		return note, withoutPenalty(err)
	})
}

func (s Stores) report(ctx context.Context, state *storepb.GatewayState) error {
	return s.each(func(_ uint64, board storepb.HandoverClient) error {
		_, err := board.Report(ctx, state)
		return err
	})
}

// survey queries all stores. A store that fails is missing from the result.
func (s Stores) survey(ctx context.Context) survey {
	found := survey{stores: map[uint64]*storepb.Status{}, states: map[string]*storepb.GatewayState{}}
	var mu sync.Mutex
	_ = s.each(func(member uint64, board storepb.HandoverClient) error {
		store, err := s.Directory.Store(member)
		if err != nil {
			return err
		}
		current, err := store.GetStatus(ctx, &storepb.GetStatusRequest{})
		if err != nil {
			return err
		}
		resp, err := board.States(ctx, &storepb.StatesRequest{})
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		found.stores[member] = current
		for _, state := range resp.States {
			if known := found.states[state.Name]; known == nil || state.AgeMs < known.AgeMs {
				found.states[state.Name] = state
			}
		}
		return nil
	})
	found.view = s.Directory.View()
	return found
}

// withoutPenalty turns the error of a store that lacks the service into a refusal, because that store is healthy.
func withoutPenalty(err error) error {
	if status.Code(err) == codes.Unimplemented {
		return cluster.ErrRefused
	}
	return err
}
