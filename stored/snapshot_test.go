package stored_test

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/stored"
)

// heldSnapshot is a client that reads nothing until release is closed.
type heldSnapshot struct {
	grpc.ServerStream
	ctx     context.Context
	release <-chan struct{}
}

func (h heldSnapshot) Context() context.Context { return h.ctx }

func (h heldSnapshot) Send(*storepb.SnapshotChunk) error {
	<-h.release
	return nil
}

func TestConcurrentSnapshotsWaitTheirTurn(t *testing.T) {
	const accepted = 32
	c := newCluster(t)
	var store storepb.StoreServer
	c.spoil = func(s storepb.StoreServer) storepb.StoreServer { store = s; return s }
	c.write(c.start("store", config(stored.EngineMemory, "")).client)
	release, results := make(chan struct{}), make(chan error, accepted+1)
	for range accepted + 1 {
		go func() {
			results <- store.Snapshot(&storepb.SnapshotRequest{}, heldSnapshot{ctx: c.ctx, release: release})
		}()
	}
	if err := <-results; !errors.Is(err, errs.ErrTooManyRequests) {
		t.Errorf("the call beyond the limit: %v", err)
	}
	close(release)
	for range accepted {
		if err := <-results; err != nil {
			t.Errorf("a call within the limit: %v", err)
		}
	}
}
