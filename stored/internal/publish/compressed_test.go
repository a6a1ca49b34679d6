package publish

import (
	"context"
	"crypto/rand"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// slowStream is a Follow stream whose Send waits until the test takes the batch.
type slowStream struct {
	grpc.ServerStream
	context func() context.Context
	batches chan *buspb.Batch
}

func (s slowStream) Context() context.Context { return s.context() }

func (s slowStream) Send(b *buspb.Batch) error {
	select {
	case s.batches <- b:
		return nil
	case <-s.Context().Done():
		return s.Context().Err()
	}
}

// startFollower returns the batches of a new follower, after its first heartbeat.
func startFollower(ctx context.Context, p *Publisher, remote, compression bool) <-chan *buspb.Batch {
	if remote {
		ctx = peer.NewContext(ctx, &peer.Peer{})
	}
	s := slowStream{context: func() context.Context { return ctx }, batches: make(chan *buspb.Batch)}
	go func() { _ = p.Follow(&storepb.FollowRequest{Compression: compression}, s) }()
	<-s.batches
	return s.batches
}

// addValue adds a batch that compresses to about half its size.
func addValue(ring *Ring, index uint64, size int) *buspb.Batch {
	value := make([]byte, size)
	_, _ = rand.Read(value[:size/2]) // never fails
	b := &buspb.Batch{PrevIndex: index - 1, At: &logpb.LogID{Epoch: 1, Index: index}, Revisions: []*buspb.Revision{{Events: []*buspb.Event{{Kv: value}}}}}
	ring.Add(b, size, false)
	return b
}

func (c *compressedBatches) size() int {
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.bytes
}

func TestRemoteFollowersThatAskShareOneCompression(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now := &clock.Manual{}
		p := &Publisher{Ring: NewRing(1<<20, 1<<20, &buspb.Batch{At: &logpb.LogID{Epoch: 1}}), Clock: now}
		first := startFollower(t.Context(), p, true, true)
		second := startFollower(t.Context(), p, true, true)
		old := startFollower(t.Context(), p, true, false)
		local := startFollower(t.Context(), p, false, true)
		var plain, compressed [5]*buspb.Batch
		for i := range plain {
			plain[i] = addValue(p.Ring, uint64(i+1), 8<<10)
			compressed[i] = <-first
			if <-old != plain[i] || <-local != plain[i] {
				t.Fatal("a follower of an old release or in the same process has not received the ring's batch")
			}
		}
		for i := range plain {
			got, err := bus.Decompress(compressed[i])
			if compressed[i].Compressed == nil || !proto.Equal(got, plain[i]) {
				t.Fatalf("batch %d is not compressed, or has changed: %v", i, err)
			}
			if <-second != compressed[i] {
				t.Fatalf("batch %d was compressed twice", i)
			}
		}
		for range 2 { // the second tick finds the store idle
			synctest.Wait()
			now.Advance(HeartbeatEvery)
		}
		if p.compressed.size() != 0 {
			t.Errorf("an idle store keeps %d bytes", p.compressed.size())
		}
	})
}

func TestStalledFollowerHoldsALimitedAmount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ringBytes = 1 << 20
		const batches = 100
		p := &Publisher{Ring: NewRing(ringBytes, ringBytes, &buspb.Batch{At: &logpb.LogID{Epoch: 1}}), Clock: &clock.Manual{}}
		ctx, cancel := context.WithCancel(t.Context())
		quick := startFollower(ctx, p, true, true)
		stalled := startFollower(ctx, p, true, true)
		var plain [batches]*buspb.Batch
		for i := range plain {
			plain[i] = addValue(p.Ring, uint64(i+1), 8<<10)
			<-quick
		}
		if p.compressed.size() > ringBytes/compressedShare {
			t.Errorf("the store keeps %d bytes", p.compressed.size())
		}
		for i := range plain {
			got, err := bus.Decompress(<-stalled)
			if !proto.Equal(got, plain[i]) {
				t.Fatalf("batch %d has changed: %v", i, err)
			}
		}
		cancel()
		if p.compressed.size() != 0 {
			t.Errorf("a store without followers keeps %d bytes", p.compressed.size())
		}
	})
}
