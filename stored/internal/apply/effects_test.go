package apply_test

import (
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/version"
)

// Watchers and caches miss a change whose key is in neither the events nor the summary.
func TestSummaryHasEveryKeyOfTheOmittedEvents(t *testing.T) {
	const heldMax = 1 << 14
	long := strings.Repeat("v", heldMax/2)
	const recreate = `success {request_delete_range {key: "x"}} success {request_put {key: "x"}}`
	for name, c := range map[string]struct{ stored, txn string }{
		"a recreated key":       {"", recreate},
		"a sweep":               {long, `success {request_delete_range {key: "x"}}`},
		"a long previous value": {long, `success {request_put {key: "x"}}`},
		"a long new value":      {"", `success {request_put {key: "x" value: "` + long + long + `"}}`},
	} {
		w := openWorld(t, true, heldMax)
		w.do(logpb.Command_PUT, &pb.PutRequest{Key: []byte("x"), Value: []byte(c.stored)})
		batch := &logpb.Batch{Session: 1, FirstSeq: 2, Needs: version.CommandsV2}
		for _, txn := range []string{
			`success {request_put {key: "a"}}`, `success {request_put {key: "b"}} success {request_put {key: "c"}}`,
			c.txn, `success {request_put {key: "d"}}`,
		} {
			batch.Commands = append(batch.Commands, &logpb.Command{Kind: logpb.Command_TXN_V2, Body: w.body(&pb.TxnRequest{}, txn)})
		}
		w.append(batch)
		w.next[1] += 4
		effects := w.apply()
		if effects.Omitted == nil || len(effects.Revisions) > 0 || effects.RevisionCount != 4 {
			t.Fatalf("%s: %d of %d revisions have events", name, len(effects.Revisions), effects.RevisionCount)
		}
		keys := string(slices.Concat(effects.Omitted.Summary().Prefixes...))
		next := w.do(logpb.Command_DELETE_RANGE, &pb.DeleteRangeRequest{Key: []byte("a")})
		if keys != "abcdx" || len(next.Revisions) != 1 || next.Deletes != 1 {
			t.Errorf("%s: the summary has the keys %q, and the next entry has this result:\n%s", name, keys, w.show(next))
		}
	}
}

func TestRecreatedKeyCountsOnce(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	put := &pb.PutRequest{Key: []byte("a")}
	w.do(logpb.Command_PUT, put)
	before := w.machine.View()
	w.do(logpb.Command_TXN_V2, &pb.TxnRequest{Success: []*pb.RequestOp{deleteOp(&pb.DeleteRangeRequest{Key: put.Key}), putOp(put)}})
	if w.machine.View().LiveBytes != before.LiveBytes || !w.state.Grown.Load() {
		t.Errorf("the key takes %d bytes instead of %d, or Grown is false", w.machine.View().LiveBytes, before.LiveBytes)
	}
	w.do(logpb.Command_PUT, put)
	for revision := int64(2); revision <= 4; revision++ {
		n, err := w.state.At(revision).Count(put.Key, nil)
		if err != nil || n != 1 {
			t.Errorf("revision %d has %d keys; %v", revision, n, err)
		}
	}
}

func TestWritingTransactionReadsAnOldRevisionOfAKey(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	w.expect(daemon, nil, `put key: "a" value: "first"`, `put key: "a" value: "second"`)
	ops := []*pb.RequestOp{putOp(&pb.PutRequest{Key: []byte("a")}), rangeOp(&pb.RangeRequest{Key: []byte("a"), Revision: 2})}
	got := w.show(w.do(logpb.Command_TXN, &pb.TxnRequest{Success: ops}), &pb.TxnResponse{})
	if !strings.Contains(got, "first") {
		t.Error(got)
	}
}
