package pipeline

import (
	"context"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/stored/internal/apply"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
)

// Preview implements leasefeed.Preview. It reads the local member's log on a stream of its own, because the
// pipeline receives nothing while it applies a command. It keeps no entries. It reports nothing if the store has
// already published a later position than from, because the feed then ends the look-ahead.
func (p *Pipeline) Preview(ctx context.Context, from *mvcc.View, report func(logid.ID, []*storepb.PendingChange) bool) error {
	preview := p.newPreview(from)
	if preview == nil {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conn, err := p.Dialer.Dial(p.Consensus[0], dial.Bulk)
	if err != nil {
		return err
	}
	stream, err := consensuspb.NewConsensusClient(conn).Deliver(ctx)
	if err != nil {
		return err
	}
	start := &consensuspb.DeliverStart{
		After: from.Log.Proto(), Store: p.Store + " (preview)", ClusterId: from.ClusterID, History: from.History.ID, Preview: true,
	}
	if err := stream.Send(&consensuspb.DeliverRequest{Start: start}); err != nil {
		return streamError(stream, err)
	}
	for {
		r, err := stream.Recv()
		switch {
		case err != nil:
			return err
		case logid.Epoch(r.Epoch) != from.Log.Epoch:
			return errs.ErrLogMismatch
		case len(r.Entries) == 0:
			continue
		}
		pending, err := preview.Entries(r.Entries)
		last := r.Entries[len(r.Entries)-1]
		if err != nil || !report(logid.ID{Epoch: from.Log.Epoch, Index: logid.Index(last.Index), Term: logid.Term(last.Term)}, pending) {
			return err
		}
	}
}

// newPreview returns a Preview of the entries after a view. It returns nil if a later position has been published,
// because the sessions, users and roles of the view are then no longer known.
func (p *Pipeline) newPreview(from *mvcc.View) *apply.Preview {
	p.publishing.Lock()
	defer p.publishing.Unlock()
	if p.State.View().Log != from.Log {
		return nil
	}
	return apply.NewPreview(p.State.Rows, from, p.publishedAuth, p.Hub.Sessions())
}
