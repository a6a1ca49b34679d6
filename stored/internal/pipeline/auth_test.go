package pipeline

import (
	"context"
	"io"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/stored/internal/publish"
	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

// firstBatch ends its stream after one batch.
type firstBatch struct {
	grpc.ServerStream
	batch *buspb.Batch
}

func (*firstBatch) Context() context.Context { return context.Background() }

func (f *firstBatch) Send(b *buspb.Batch) error {
	f.batch = b
	return io.EOF
}

// A gateway compares this number with the version of its copy. Enabling auth does not change the auth revision.
func TestChangeFeedCarriesTheVersionOfTheUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := applying(t, rowstoretest.Memory(t), 1<<20)
		p.State.SetAuth(&auth.State{Revision: 5, Version: 7})
		deliver(t, p, 1, "", "")
		var first firstBatch
		err := (&publish.Publisher{Ring: p.Ring}).Follow(&storepb.FollowRequest{}, &first)
		if first.batch.GetAuthRevision() != 7 {
			t.Errorf("got %v, %v", first.batch, err)
		}
	})
}
