package cache

import (
	"context"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/store"
)

// An empty range needs no cached keys, but its response needs a revision.
func TestCacheWithoutAPositionServesNothing(t *testing.T) {
	c := newModel().open(Config{Bytes: 1 << 20})
	c.mu.position = position{}
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // the read does not wait
	answer, err := c.Range(ctx, &pb.RangeRequest{Key: []byte("b"), RangeEnd: []byte("a"), Serializable: true}, store.Floor{}, 0)
	if answer != nil || err != nil {
		t.Errorf("got %v, %v", answer, err)
	}
}
