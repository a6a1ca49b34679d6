package consensus

import (
	"context"
	"slices"
	"testing"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/cluster"
)

func TestRepeatedRequestAnswersNoLaterRead(t *testing.T) {
	q := &queue{}
	l := &link{queue: q, directory: cluster.New(cluster.Config{})}
	l.ctx, l.cancel = context.WithCancelCause(t.Context())
	join := func() *batch {
		b, err := q.join()
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	send := func() *batch {
		b := join()
		l.inFlight = append(l.inFlight, request{newest: q.sealLocked()})
		return b
	}
	send()
	var sent, unsent *batch
	l.onOverdue(func(context.Context, route) *consensuspb.ReadIndexResponse {
		sent = send()
		unsent = join()
		q.leave(join()) // another read of that batch gives up
		return &consensuspb.ReadIndexResponse{}
	})
	if !slices.Equal(q.sealed, []*batch{sent}) || q.open != unsent || q.unsent() != 1 {
		t.Errorf("the sealed batches %v and the open batch %v wait, want exactly the reads that arrived during the repetition", q.sealed, q.open)
	}
	err := l.onResponse(&consensuspb.ReadIndexResponse{})
	if err == nil {
		t.Error("the overtaken link accepted a response")
	}
}
