package apply_test

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/logpb"
)

func TestInitialTxnAppliesOnlyToANewCluster(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	load := func(want int64) {
		t.Helper()
		body := w.body(&pb.TxnRequest{}, `success { request_put { key: "a" } }`)
		w.expectOutcome(nil, "the initial keys", &logpb.Command{Kind: logpb.Command_INITIAL_TXN, Body: body})
		if got := w.machine.View().Revision; got != want {
			t.Errorf("the revision is %d, want %d", got, want)
		}
	}
	load(2)
	load(2)
	w.do(logpb.Command_DELETE_RANGE, &pb.DeleteRangeRequest{Key: []byte("a")})
	load(3)
	w.reload()
	load(3)
}
