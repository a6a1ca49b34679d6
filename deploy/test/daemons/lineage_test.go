package daemons

import (
	"errors"
	"testing"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

func TestStoreRefusesACallerThatFollowsAnotherLeadership(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		put(t, c.gateway(t, nil).conn(t), "k", "")
		ctx := testContext(t)
		index, err := consensuspb.NewConsensusClient(c.members[0].conn).ReadIndex(ctx, &consensuspb.ReadIndexRequest{})
		check(t, err)
		at := logid.FromProto(index.Read)
		twin := at
		twin.Leadership++
		for position, want := range map[logid.ID]error{at: nil, twin: errs.ErrNotReady} {
			feed, err := storepb.NewStoreClient(c.members[0].conn).Follow(logid.LineageAt(position).Outgoing(ctx), &storepb.FollowRequest{})
			if err == nil {
				_, err = feed.Recv()
			}
			if at.Leadership == 0 || !errors.Is(err, want) {
				t.Errorf("with the leadership %x instead of %x, Follow returned %v", position.Leadership, at.Leadership, err)
			}
		}
	})
}
