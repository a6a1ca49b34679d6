package mvcc

import (
	"errors"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

func TestCompactChangedIgnoresWrites(t *testing.T) {
	s := New(nil, nil, View{Meta: row.Meta{Revision: 1, Compact: -1}})
	for _, step := range []struct {
		meta    row.Meta
		changed bool
	}{
		{row.Meta{Revision: 2, Compact: -1}, false},
		{row.Meta{Revision: 2, Compact: 2}, true},
		{row.Meta{Revision: 3, Compact: 2}, false},
		{row.Meta{Revision: 3, Compact: 3}, true},
	} {
		before, changed := s.View(), false
		s.Publish(View{Meta: step.meta})
		select {
		case <-before.CompactChanged():
			changed = true
		default:
		}
		if changed != step.changed {
			t.Errorf("revision %d, compacted at %d: changed is %v", step.meta.Revision, step.meta.Compact, changed)
		}
	}
}

func TestLaterTermCoversOnlyItsOwnPast(t *testing.T) {
	v := View{Lineage: logid.Lineage{}.Append(1, 2, 20).Append(50, 9, 90).Append(200, 9, 0)}
	v.Log = logid.ID{Epoch: 1, Index: 200, Term: 9}
	s := New(nil, nil, v)
	if !s.Reached(logid.ID{Epoch: 1, Index: 40, Term: 2, Leadership: 20}, 0) || s.Reached(logid.ID{Epoch: 1, Index: 40, Term: 3}, 0) ||
		s.Reached(logid.ID{Epoch: 1, Index: 60, Term: 9, Leadership: 91}, 0) {
		t.Error("the store must cover its own entries, and none of another term or leadership")
	}
}

// After a rollback, a store that has kept running is ahead of every read index, in both its index and its term.
func TestWaitRefusesAPositionBeforeTheLineage(t *testing.T) {
	v := View{Lineage: logid.Lineage{}.Append(150, 9, 90).Append(200, 9, 90)}
	v.Log = logid.ID{Epoch: 1, Index: 200, Term: 9}
	s := New(nil, nil, v)
	for at, want := range map[logid.ID]error{
		{Epoch: 1, Index: 100, Term: 4, Leadership: 40}: errs.ErrNotReady,
		{Epoch: 1, Index: 100, Term: 9, Leadership: 91}: errs.ErrNotReady,
		{Epoch: 1, Index: 100, Term: 9, Leadership: 90}: nil,
		{Epoch: 1, Index: 100}:                          nil,
	} {
		_, err := s.Wait(t.Context(), at, 0)
		if !errors.Is(err, want) {
			t.Errorf("Wait for %+v returned %v, want %v", at, err, want)
		}
	}
}
