package follow

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/etcdutl/v3/snapshot"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestCompaction(t *testing.T) {
	tier.Slow.Require(t)
	onEachKind(t, tier.Etcd, 1, func(t *testing.T, c *cluster) {
		empty, _ := c.snapshot()
		if empty.Revision != 1 {
			t.Fatalf("an empty cluster is at revision %d", empty.Revision)
		}
		f := c.follow(empty).reach(1)
		f.reach(c.commit(clientv3.OpPut("a", "1"), clientv3.OpPut("b", "1"), clientv3.OpPut("c", "1"))).stop()
		// A compaction at the position is harmless, whatever the position's revision did.
		position := f.position
		for _, ops := range [][]clientv3.Op{
			{clientv3.OpPut("a", "2")},
			{clientv3.OpDelete("a")},
			{clientv3.OpDelete("b"), clientv3.OpPut("c", "2")},
		} {
			revision := c.commit(ops...)
			streamed := c.follow(position).reach(revision)
			before, _ := c.snapshot()
			if !slices.Equal(before.Witness, streamed.position.Witness) {
				t.Fatalf("revision %d has different witnesses in the snapshot and the stream", revision)
			}
			c.compact(revision)
			after, _ := c.snapshot()
			idle := []*follower{c.follow(before).reach(revision), c.follow(after).reach(revision)}
			next := c.put("next", "")
			for _, f := range append(idle, streamed, c.follow(before), c.follow(after)) {
				f.reach(next).stop()
			}
			position = streamed.position
		}
		c.compact(c.commit(clientv3.OpDelete("c")))
		c.follow(position).fails(ErrCompacted, position.Revision)
	})
}

func TestRestoredCluster(t *testing.T) {
	tier.Slow.Require(t)
	onEachKind(t, tier.Etcd, 1, func(t *testing.T, c *cluster) {
		c.put("a", "common")
		common, _ := c.snapshot()
		older := filepath.Join(t.TempDir(), "older")
		c.whileStopped(func(dir string) { must(t, os.CopyFS(older, os.DirFS(dir))) })
		f := c.follow(common).reach(c.put("a", "lost"))
		f.stop()
		lost := f.position
		c.whileStopped(func(dir string) { must(t, errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(older)))) })
		c.follow(lost).fails(ErrOtherHistory, lost.Revision)

		lost.Term = 0 // Only the witness is left to recognize the history.
		c.put("a", "other")
		last := c.put("a", "lost")
		c.follow(lost).fails(ErrOtherHistory, lost.Revision)
		c.compact(lost.Revision)
		c.follow(lost).fails(ErrOtherHistory, lost.Revision)

		current, _ := c.snapshot()
		current.ClusterID++
		c.follow(current).fails(ErrOtherCluster, last)
	})
}

func TestBumpedRevisionHasNoEvents(t *testing.T) {
	tier.Slow.Require(t)
	onEachKind(t, tier.Etcd, 1, func(t *testing.T, c *cluster) {
		if c.Kind() == harness.Etcd34 {
			t.Skip("etcd 3.4.23 cannot bump a revision")
		}
		c.put("a", "1")
		old, path := c.snapshot()
		peer := "http://" + c.Members()[0].Peer
		c.whileStopped(func(dir string) {
			must(t, os.RemoveAll(dir))
			if c.Kind().Quartet() {
				c.ok(c.Quartet(t.Context(), "snapshot", "restore", path, "--data-dir", dir, "--name=m1", "--bump-revision=100",
					"--initial-cluster=m1="+peer, "--initial-advertise-peer-urls", peer, "--initial-cluster-token=harness"))
				return
			}
			must(t, snapshot.NewV3(zap.NewNop()).Restore(snapshot.RestoreConfig{
				SnapshotPath: path, OutputDataDir: dir, Name: "m1", RevisionBump: 100, MarkCompacted: true,
				InitialCluster: "m1=" + peer, PeerURLs: []string{peer}, InitialClusterToken: "harness",
			}))
		})
		bumped, _ := c.snapshot()
		if bumped.Revision != old.Revision+100 {
			t.Fatalf("the snapshot is at revision %d, want %d", bumped.Revision, old.Revision+100)
		}
		c.follow(bumped).reach(bumped.Revision).reach(c.put("b", "1"))
		c.follow(bumped).reach(bumped.Revision + 1)
		old.ClusterID, old.Term = bumped.ClusterID, 0
		c.follow(old).fails(ErrCompacted, old.Revision)
	})
}

func TestKilledMember(t *testing.T) {
	tier.Release.Require(t)
	onEachKind(t, tier.Etcd, 3, func(t *testing.T, c *cluster) {
		from, _ := c.snapshot()
		f := c.follow(from).reach(c.put("a", "1"))
		must(t, c.Kill(t.Context(), "m1"))
		var last int64
		for deadline := time.Now().Add(waitMax); last < from.Revision+20; {
			response, err := unary(t.Context(), time.Second, pb.NewKVClient(c.client.ActiveConnection()).Put, &pb.PutRequest{Key: []byte("a")})
			if last = max(last, response.GetHeader().GetRevision()); time.Now().After(deadline) {
				t.Fatal(err)
			}
		}
		f.reach(last)
		// The first endpoint is down for this source, and then lags.
		c.connect("", "")
		c.snapshot()
		must(t, c.Restart("m1"))
		c.source = open(t, clientv3.Config{Endpoints: c.Endpoints()[:1]})
		c.follow(f.position).reach(last).reach(c.put("a", "2"))
	})
}

func TestRevisionOfManyMegabytes(t *testing.T) {
	tier.Release.Require(t)
	onEachKind(t, tier.Etcd, 1, func(t *testing.T, c *cluster) {
		const keys, keyBytes = 40, 300 << 10
		from, _ := c.snapshot()
		live := c.follow(from).reach(from.Revision)
		for i := range keys {
			live.reach(c.put(fmt.Sprint(i, strings.Repeat("k", keyBytes)), ""))
		}
		last := c.commit(clientv3.OpDelete("", clientv3.WithPrefix()))
		fragmented := open(t, clientv3.Config{Endpoints: c.Endpoints()})
		fragmented.limits.responseBytes = 2 << 20
		followers := []*follower{live, c.follow(from), startFollower(t, fragmented, from)}
		for _, f := range followers {
			if got := len(f.reach(last).revisions[keys].Events); got != keys {
				t.Fatalf("the revision has %d events, want %d", got, keys)
			}
		}
		for _, f := range append(followers, startFollower(t, fragmented, live.position)) {
			f.reach(c.put("a", "")).reach(c.put("a", ""))
		}
	})
}

// etcd's time to split this revision into fragments would be quadratic in the number of keys.
func TestDeleteOfManyKeys(t *testing.T) {
	tier.Release.Require(t)
	onEachKind(t, tier.Etcd, 1, func(t *testing.T, c *cluster) {
		const transactions, puts = 600, 128
		for i := range transactions {
			ops := make([]clientv3.Op, puts)
			for j := range ops {
				ops[j] = clientv3.OpPut(fmt.Sprintf("%016d", i*puts+j), "")
			}
			c.commit(ops...)
		}
		from, _ := c.snapshot()
		f := c.follow(from).reach(from.Revision).reach(c.commit(clientv3.OpDelete("", clientv3.WithPrefix())))
		if got := len(f.revisions[0].Events); got != transactions*puts {
			t.Fatalf("the revision has %d events", got)
		}
	})
}
