package acceptance

import (
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/gatewayd"
)

// TestWrongAddsCostNothing makes three members of one while it is written to, a voter
// and a learner that becomes one by itself. Before each, members are added that will
// never be, of which one takes the quorum from an etcd of one, and leaves one of two none
// to lose. What is wrong with them is told.
func TestWrongAddsCostNothing(t *testing.T) {
	tier.Slow.Require(t)
	t.Parallel() // it mostly waits
	onFresh(t, harness.Options{Members: 1}, func(t *testing.T, tg *target) {
		other := startFresh(t, harness.Options{Kind: tg.Kind(), Members: 1})
		strangers, err := other.client.MemberList(testContext(t))
		if err != nil {
			t.Fatal(err)
		}
		w := startWriter(t, tg)
		for size := 1; size < 3; size++ {
			addWrong(t, tg, w, "http://127.0.0.1:1", "connection refused")
			addWrong(t, tg, w, strangers.Members[0].PeerURLs[0], fmt.Sprintf("of cluster %x, not", strangers.Header.ClusterId))
			ctx := metadata.AppendToOutgoingContext(testContext(t), gatewayd.AutoPromote, "true")
			if _, err := tg.Grow(ctx, size == 2); err != nil {
				t.Fatal(err)
			}
			w.more(t, 20)
			waitVoters(t, tg, size+1)
		}
		w.stop()
		for _, name := range tg.memberPieces(1) {
			if err := tg.Kill(testContext(t), name); err != nil {
				t.Fatal(err)
			}
		}
		waitCount(t, tg, w.wrote.Load(), tg.Endpoints()[1:]...)
	}, harness.Compact, harness.Split)
}

// addWrong adds a member that cannot be at an address, sees writes go on and the reason
// told, and removes it.
func addWrong(t *testing.T, tg *target, w *writer, url, why string) {
	t.Helper()
	ctx := testContext(t)
	added, err := tg.client.MemberAdd(ctx, []string{url})
	if err != nil {
		t.Fatal(err)
	}
	w.more(t, 20)
	awaitStatus(t, tg, tg.Endpoints()[0], func(out string, err error) bool {
		noError(t, err)
		return strings.Contains(out, why)
	})
	if _, err := tg.client.MemberRemove(ctx, added.Member.ID); err != nil {
		t.Fatal(err)
	}
}

// unwrap joins the lines that quartet status has wrapped.
func unwrap(status string) string { return strings.ReplaceAll(status, "\n  ", " ") }

// waitCount waits until a linearizable read at one of the endpoints finds n keys of the
// writer, or more.
func waitCount(t *testing.T, tg *target, n int64, endpoints ...string) {
	t.Helper()
	cl, err := tg.Client(endpoints...)
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	ctx := testContext(t)
	for {
		resp, err := cl.Get(ctx, "writer/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err == nil {
			if resp.Count < n {
				t.Errorf("%d of %d keys are there", resp.Count, n)
			}
			return
		}
		if ctx.Err() != nil {
			t.Fatal(err)
		}
	}
}
