package acceptance

import (
	"errors"
	"fmt"
	"io"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// A user polls prefixes that exceed a store's batched read, each in one form, and writes to them.
func TestPolledPrefixesAreCached(t *testing.T) {
	tier.Slow.Require(t)
	t.Parallel()
	const (
		keys       = 100
		keyBytes   = 200
		valueBytes = 4000
		hitsInARow = 20
	)
	onFresh(t, one, func(t *testing.T, tg *target) {
		u := newUsers(t, tg)
		kv := pb.NewKVClient(tg.conn)
		u.add("alice", perm(authpb.Permission_READWRITE, "a", "z"))
		u.enable()
		alice := u.as("alice")
		get := func(r *pb.RangeRequest) { u.must(kv.Range(alice, r)) }
		stream := func(r *pb.RangeRequest) {
			err := drain(kv.RangeStream(alice, r))
			if !errors.Is(err, io.EOF) {
				t.Fatal(err)
			}
		}
		txn := func(r *pb.RangeRequest) {
			op := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
			u.must(kv.Txn(alice, &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("absent")}}, Success: []*pb.RequestOp{op}}))
		}
		misses := func() float64 { return series(t, tg.Endpoints()[0], "quartet_gatewayd_cache_misses_total") }
		for name, form := range map[string]struct {
			read    func(*pb.RangeRequest)
			request *pb.RangeRequest
		}{
			"transaction":      {txn, &pb.RangeRequest{}},
			"keys-only":        {get, &pb.RangeRequest{KeysOnly: true, Serializable: true}},
			"sort":             {get, &pb.RangeRequest{Limit: 10, SortTarget: pb.RangeRequest_MOD}},
			"stream":           {stream, &pb.RangeRequest{}},
			"limited stream":   {stream, &pb.RangeRequest{Limit: 30}},
			"keys-only stream": {stream, &pb.RangeRequest{KeysOnly: true}},
		} {
			t.Log("polling until the cache serves the form", name)
			var puts []any
			for i := range keys {
				puts = append(puts, &pb.PutRequest{Key: fmt.Appendf(nil, "%s/%0*d", name, keyBytes, i), Value: make([]byte, valueBytes)})
			}
			u.must(kv.Txn(alice, txnOf(puts...)))
			form.request.Key = []byte(name + "/")
			form.request.RangeEnd = []byte(name + "0")
			for before := -1.0; misses() != before; {
				u.must(kv.Txn(alice, txnOf(puts[0])))
				form.read(form.request) // it may be ahead of the change feed
				before = misses()
				for range hitsInARow {
					form.read(form.request)
				}
			}
		}
	}, harness.Split)
}
