package read

import (
	"context"
	"fmt"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// Events returns the revisions after one revision up to another, with the events that a store builds when it applies them.
// It fails if a purge has removed a previous value. The caller limits their size.
func (s *Server) Events(ctx context.Context, after, through int64) ([]*buspb.Revision, error) {
	all := &storepb.HistoryRequest{RangeEnd: []byte{0}, PrevKv: true}
	h := &historian{server: s, ctx: ctx, request: all, began: through}
	h.rows = s.state.Rows.History(after+1, through, h.wants)
	defer h.rows.Close()
	var revisions []*buspb.Revision
	for read := after; read < through; {
		chunk, err := h.chunk(read+1, through)
		if purged := s.state.Intact(after); purged != nil {
			return nil, purged
		}
		if err != nil {
			return nil, s.asStatus(err)
		}
		for _, r := range chunk.Revisions {
			if n := len(revisions); n > 0 && revisions[n-1].Revision == r.Revision {
				revisions[n-1].Events = append(revisions[n-1].Events, r.Events...)
			} else {
				revisions = append(revisions, r)
			}
		}
		read = chunk.Through
	}
	if int64(len(revisions)) != through-after {
		return nil, s.asStatus(fmt.Errorf("%w: the history has %d revisions from %d to %d", engine.ErrCorrupt, len(revisions), after+1, through))
	}
	return revisions, nil
}
