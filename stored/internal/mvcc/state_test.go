package mvcc

import (
	"testing"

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
