package stored_test

import (
	"fmt"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
)

func TestFollowBridgesAGapOnlyFromItsOwnLogAndHistory(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	log := c.fabric.Server("described")
	defer log.Stop()
	consensuspb.RegisterConsensusServer(log, describedLog{c.log})
	cfg := config(stored.EngineMemory, "")
	cfg.MemberConsensus = []string{"described"}
	client := c.start("store", cfg).client
	s := storetest.OpenSession(t, c.ctx, c.log, client, &logpb.SessionOpen{Nonce: []byte("n")})
	s.Put("deleted", "1")
	revision := s.Put("unchanged", "1")
	since := ledBy(1).Identify(c.log.Last())
	s.Do(storetest.Delete("deleted", ""))
	last := s.Put("written", "1")

	expect := func(what string, since logid.ID, revision int64, want string) {
		t.Helper()
		feed, err := client.Follow(c.ctx, &storepb.FollowRequest{Since: since.Proto(), SinceRevision: revision, Summaries: true})
		if err != nil {
			t.Fatal(err)
		}
		b, err := feed.Recv()
		if err != nil {
			t.Fatal(err)
		}
		got := "heartbeat"
		if b.Pull && b.PrevIndex == uint64(since.Index) && b.PrevRevision == revision {
			got = fmt.Sprintf("%s", b.Omitted.GetPrefixes())
		}
		if got != want || b.Revision != last || b.At.Index != uint64(c.log.Last().Index) {
			t.Errorf("%s: the first batch is %v, want %s", what, b, want)
		}
	}
	expect("a gap", since, revision, "[deleted written]")
	rolledBack, restored := since, since
	rolledBack.Leadership++
	restored.Epoch++
	expect("another leadership", rolledBack, revision, "heartbeat")
	expect("another epoch", restored, revision, "heartbeat")

	beforeCompaction := ledBy(1).Identify(c.log.Last())
	s.Do(storetest.Command(logpb.Command_COMPACT, &etcdserverpb.CompactionRequest{Revision: last}))
	_, err := client.WaitCompacted(c.ctx, &storepb.WaitCompactedRequest{CompactRevision: last})
	if err != nil {
		t.Fatal(err)
	}
	expect("a purged gap", since, revision, "heartbeat")
	expect("a gap without revisions", beforeCompaction, last, "[]")
}
