package deliver

import (
	"errors"
	"testing"
	"testing/synctest"

	"go.etcd.io/raft/v3"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// Each log has the entries 1 to 60 of term 1 and 61 to 100 of term 2. The entries up to 80 are committed.
func TestFitOfAStore(t *testing.T) {
	firstTerm := logid.Lineage{}.Append(1, 1, 11)
	bothTerms := firstTerm.Append(61, 2, 22).Continued()
	plain := LogSummary{ID: membership.Identity{Cluster: 9, Epoch: 1, Origin: 1}, History: 7, Lineage: bothTerms, First: 1, Commit: 80, Last: 100}
	truncated := plain
	truncated.First = 51
	forgetful := plain
	forgetful.Lineage = logid.Lineage{}.Append(61, 2, 22).Continued()
	recovered := plain
	recovered.ID = membership.Identity{Cluster: 9, Epoch: 2, Origin: 1, Fork: 10}
	restored := plain
	restored.ID = membership.Identity{Cluster: 9, Epoch: 2, Origin: 2, Seed: 5}

	type start = consensuspb.DeliverStart
	at := func(epoch, index, term uint64) *logpb.LogID {
		return &logpb.LogID{Epoch: epoch, Index: index, Term: term}
	}
	otherLeader := firstTerm.Append(61, 2, 23).Append(70, 2, 23).Proto()
	for name, c := range map[string]struct {
		log   LogSummary
		store *start
		// stopped is the result for the offline tools, and running is the response of the Hub.
		stopped Fit
		running error
	}{
		"empty":                         {plain, &start{}, Continues, nil},
		"at the commit index":           {plain, &start{After: at(1, 80, 2), ClusterId: 9, History: 7, Lineage: bothTerms.UpTo(80).Proto()}, Continues, nil},
		"at an uncommitted entry":       {plain, &start{After: at(1, 90, 2)}, Continues, errs.ErrNotReady},
		"at a replaced entry":           {plain, &start{After: at(1, 90, 3)}, StoreAhead, errs.ErrNotReady},
		"beyond the log":                {plain, &start{After: at(1, 101, 2)}, StoreAhead, errs.ErrNotReady},
		"beyond the log in an old term": {plain, &start{After: at(1, 101, 1)}, Conflict, errs.ErrLogMismatch},
		"another term":                  {plain, &start{After: at(1, 70, 3)}, Conflict, errs.ErrLogMismatch},
		"another leader of the term":    {plain, &start{After: at(1, 70, 2), Lineage: otherLeader}, Conflict, errs.ErrLogMismatch},
		"another cluster":               {plain, &start{After: at(1, 70, 2), ClusterId: 8}, OtherHistory, errs.ErrLogMismatch},
		"another history":               {plain, &start{After: at(1, 70, 2), History: 8}, OtherHistory, errs.ErrLogMismatch},
		"a later epoch":                 {plain, &start{After: at(2, 70, 2)}, OtherHistory, errs.ErrLogMismatch},

		"empty, truncated log":    {truncated, &start{}, Gap, errs.ErrLogTruncated},
		"before the truncation":   {truncated, &start{After: at(1, 49, 1)}, Gap, errs.ErrLogTruncated},
		"at the truncation":       {truncated, &start{After: at(1, 50, 1)}, Continues, nil},
		"another term, truncated": {truncated, &start{After: at(1, 49, 2)}, Conflict, errs.ErrLogMismatch},
		"a forgotten leadership":  {forgetful, &start{After: at(1, 50, 1)}, TooOld, nil},
		"another term, forgotten": {forgetful, &start{After: at(1, 50, 2)}, TooOld, errs.ErrLogMismatch},

		"empty, recovered log":         {recovered, &start{}, Continues, nil},
		"at the fork":                  {recovered, &start{After: at(1, 10, 1), History: 8}, Continues, nil},
		"another term before the fork": {recovered, &start{After: at(1, 9, 2)}, Conflict, errs.ErrLogMismatch},
		"beyond the fork":              {recovered, &start{After: at(1, 11, 1)}, Superseded, errs.ErrLogMismatch},
		"in the epoch of the recovery": {recovered, &start{After: at(2, 20, 1)}, Continues, nil},

		"empty, restored log":         {restored, &start{}, Gap, errs.ErrLogTruncated},
		"restored from the same data": {restored, &start{After: at(2, 0, 0), Origin: &logpb.Origin{Epoch: 2, Seed: 5}}, Continues, nil},
		"restored from other data":    {restored, &start{After: at(2, 0, 0), Origin: &logpb.Origin{Epoch: 2, Seed: 6}}, OtherHistory, errs.ErrLogMismatch},
	} {
		if got := c.log.Compare(c.store); got != c.stopped {
			t.Errorf("%s: the fit is %d, want %d", name, got, c.stopped)
		}
		synctest.Test(t, func(t *testing.T) {
			if err := hubOf(t, c.log).locate(t.Context(), c.store); !errors.Is(err, c.running) {
				t.Errorf("%s: the hub returns %v, want %v", name, err, c.running)
			}
		})
	}
}

// hubOf returns the Hub of a log of TestFitOfAStore.
func hubOf(t *testing.T, summary LogSummary) *Hub {
	log := raft.NewMemoryStorage()
	err := log.Append(append(entries(1, 1, 60, 1), entries(2, 61, 100, 1)...))
	if err == nil && summary.First > 1 {
		err = log.Compact(summary.First - 1)
	}
	if err != nil {
		t.Fatal(err)
	}
	h := newHub(log, summary.Commit)
	h.id = summary.ID
	h.SetState(State{History: summary.History, Lineage: summary.Lineage.Proto()})
	return h
}

// The entries that are committed during the wait have the store's index and term, but another leader has written them.
func TestStoreIsComparedAgainAfterTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := raft.NewMemoryStorage()
		h := newHub(log, 0)
		store := &consensuspb.DeliverStart{After: position(5), Lineage: logid.Lineage{}.Append(1, 1, 11).Append(5, 1, 11).Proto()}
		located := make(chan error)
		go func() { located <- h.locate(t.Context(), store) }()
		synctest.Wait()
		h.SetState(State{Lineage: logid.Lineage{}.Append(1, 1, 12).Continued().Proto()})
		fill(t, log, h, entries(1, 1, 10, 1))
		if err := <-located; !errors.Is(err, errs.ErrLogMismatch) {
			t.Errorf("got %v", err)
		}
	})
}
