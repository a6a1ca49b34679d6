package stored_test

import (
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/kv"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
)

func TestLateFollowerGetsPreviousValuesThatWerePurged(t *testing.T) {
	t.Parallel()
	const keys = 20
	const puts = 600 // the garbage is worth a rewrite of the segments
	value := func(n int) string { return fmt.Sprint(n, strings.Repeat("v", 8<<10)) }
	c := newCluster(t)
	cfg := config(stored.EngineMemory, "")
	cfg.RingBytesMax = 32 << 20
	client := c.start("store", cfg).client
	s := storetest.OpenSession(t, c.ctx, c.log, client, &logpb.SessionOpen{Nonce: []byte("n")})
	after := c.log.Last()
	var last int64
	for n := range puts {
		last = s.Put(fmt.Sprint(n%keys), value(n))
	}
	for _, revision := range []int64{last - 2*keys, last - keys} { // the second purge follows the rewrite of the first
		s.Do(storetest.Command(logpb.Command_COMPACT, &etcdserverpb.CompactionRequest{Revision: revision}))
		_, err := client.WaitCompacted(c.ctx, &storepb.WaitCompactedRequest{CompactRevision: revision})
		if err != nil {
			t.Fatal(err)
		}
	}
	feed, err := client.Follow(c.ctx, &storepb.FollowRequest{After: after.Proto()})
	if err != nil {
		t.Fatal(err)
	}
	for n := 0; n < puts; {
		b, err := feed.Recv()
		if err != nil {
			t.Fatalf("after %d events: %v", n, err)
		}
		for _, r := range b.Revisions {
			previous, err := kv.Parse(r.Events[0].PrevKv)
			if n >= keys && (err != nil || string(previous.Value) != value(n-keys)) {
				t.Fatalf("put %d has the previous value %.10q: %v", n, previous.Value, err)
			}
			n++
		}
	}
}
