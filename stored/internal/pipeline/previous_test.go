package pipeline

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/publish"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

// stalledFollower accepts no batch.
type stalledFollower struct {
	grpc.ServerStream
	ctx context.Context
}

func (f stalledFollower) Context() context.Context { return f.ctx }

func (f stalledFollower) Send(*buspb.Batch) error {
	<-f.ctx.Done()
	return f.ctx.Err()
}

func TestPreviousValuesAreDeferredOnlyWithoutAReceiver(t *testing.T) {
	for _, receiver := range []string{"none", "bus", "follower"} {
		synctest.Test(t, func(t *testing.T) {
			disk := rowstoretest.Memory(t).WithDefaultSizes()
			p, stop := applying(t, disk, 1<<30)
			p.publishes = receiver == "bus"
			if receiver == "follower" {
				feed := &publish.Publisher{Ring: p.Ring, Clock: p.Clock}
				go func() { _ = feed.Follow(&storepb.FollowRequest{}, stalledFollower{ctx: t.Context()}) }()
				synctest.Wait()
			}
			for i, key := range []string{"", "a", "b", "c", "a"} {
				deliver(t, p, uint64(i+1), key, strings.Repeat("v", 5000))
			}
			stop()
			disk.Crash(100, rand.New(rand.NewPCG(1, 1)))
			err := p.Ring.Complete(t.Context(), math.MaxInt64)
			if errors.Is(err, engine.ErrPoisoned) != (receiver == "none") {
				t.Errorf("receiver %s: completing the ring from a failed store returns %v", receiver, err)
			}
		})
	}
}
