package apply_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
)

// endsAfterCheck is a context that ends right after the first call of Err.
type endsAfterCheck struct {
	context.Context
	end context.CancelCauseFunc
}

func (c endsAfterCheck) Err() error {
	defer c.end(errs.ErrOutcomeTooLarge)
	return c.Context.Err()
}

func TestTimeLimitWithinARangeLosesNoOutcome(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	put := &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestPut{RequestPut: &etcdserverpb.PutRequest{Key: []byte("k")}}}
	list := &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestRange{
		RequestRange: &etcdserverpb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("z")},
	}}
	expect := func(want error, ops ...*etcdserverpb.RequestOp) {
		t.Helper()
		outcomes := w.do(logpb.Command_TXN, &etcdserverpb.TxnRequest{Success: ops}).Outcomes
		ctx, end := context.WithCancelCause(t.Context())
		defer end(nil)
		_, err := outcomes[len(outcomes)-1].Outcome.Lazy.Build(endsAfterCheck{ctx, end})
		if !errors.Is(err, want) {
			t.Errorf("%d operations: got %v, want %v", len(ops), err, want)
		}
	}
	expect(nil, put, list)
	expect(errs.ErrOutcomeTooLarge, put, list, list)
}

func TestGetsReadNoValueThatTheResponseLacks(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	for i := range 2 {
		w.do(logpb.Command_PUT, &etcdserverpb.PutRequest{Key: numbered("k", i), Value: make([]byte, 1<<20)})
	}
	for minModRevision, want := range map[int64]error{0: errs.ErrOutcomeTooLarge, 1: errs.ErrOutcomeTooLarge, 100: nil} {
		txn := &etcdserverpb.TxnRequest{}
		for i := range 1000 {
			txn.Success = append(txn.Success, rangeOp(&etcdserverpb.RangeRequest{Key: numbered("k", i%2), MinModRevision: minModRevision}))
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		effects := w.do(logpb.Command_TXN, txn)
		runtime.ReadMemStats(&after)
		_, err := responseOf(effects).Build(t.Context())
		allocated := after.TotalAlloc - before.TotalAlloc
		if !errors.Is(err, want) || allocated > 8*outcome.BodyBytesMax {
			t.Errorf("from revision %d: got %v after allocating %d MiB", minModRevision, err, allocated>>20)
		}
	}
}

func TestRangeOfAWriteEndsWithoutMemory(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	for i := range 3 {
		w.do(logpb.Command_PUT, &etcdserverpb.PutRequest{Key: numbered("k", i), Value: make([]byte, 100<<10)})
	}
	txn := &etcdserverpb.TxnRequest{Success: []*etcdserverpb.RequestOp{rangeOp(&etcdserverpb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")})}}
	for limit, want := range map[int64]error{1 << 20: errs.ErrOutcomeTooLarge, 1 << 30: nil} {
		w.state.MemoryLimit = limit
		outcomes := w.do(logpb.Command_TXN, txn).Outcomes
		_, err := outcomes[len(outcomes)-1].Outcome.Lazy.Build(t.Context())
		if !errors.Is(err, want) {
			t.Errorf("with the limit %d: got %v, want %v", limit, err, want)
		}
	}
}

func TestResponseToAWriteNeedsMemory(t *testing.T) {
	const keys = 20
	gets := &etcdserverpb.TxnRequest{}
	puts := &etcdserverpb.TxnRequest{}
	for i := range keys {
		gets.Success = append(gets.Success, rangeOp(&etcdserverpb.RangeRequest{Key: numbered("k", i)}))
		puts.Success = append(puts.Success, putOp(&etcdserverpb.PutRequest{Key: numbered("k", i), PrevKv: true}))
	}
	for name, c := range map[string]struct {
		kind    logpb.Command_Kind
		request proto.Message
	}{
		"gets":   {logpb.Command_TXN, gets},
		"puts":   {logpb.Command_TXN, puts},
		"delete": {logpb.Command_DELETE_RANGE, &etcdserverpb.DeleteRangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), PrevKv: true}},
	} {
		w := openWorld(t, true, 1<<20)
		for i := range keys {
			w.do(logpb.Command_PUT, &etcdserverpb.PutRequest{Key: numbered("k", i), Value: make([]byte, 500<<10)})
		}
		response := responseOf(w.do(c.kind, c.request))
		if name == "gets" && response.Bytes() > 2<<20 {
			t.Errorf("every store holds %d bytes for the gets", response.Bytes())
		}
		for limit, want := range map[int64]error{1 << 20: errs.ErrOutcomeTooLarge, 1 << 30: nil} {
			w.state.MemoryLimit = limit
			_, err := response.Build(t.Context())
			if !errors.Is(err, want) {
				t.Errorf("%s with the limit %d: got %v, want %v", name, limit, err, want)
			}
		}
	}
}

func TestOnlyTxnV3LimitsCopiedValues(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	const keys = kv.CopiedBytesMax >> 20
	var copies []*etcdserverpb.RequestOp
	for i := range keys + 1 {
		w.do(logpb.Command_PUT, &etcdserverpb.PutRequest{Key: numbered("k", i), Value: make([]byte, 1<<20)})
		copies = append(copies, putOp(&etcdserverpb.PutRequest{Key: numbered("k", i), IgnoreValue: true}))
	}
	expect := func(want error, kind logpb.Command_Kind, n int) {
		w.expectOutcome(want, fmt.Sprint(n, " copies"), &logpb.Command{Kind: kind, Body: encode(&etcdserverpb.TxnRequest{Success: copies[:n]})})
	}
	expect(nil, logpb.Command_TXN_V3, keys)
	expect(rpctypes.ErrGRPCRequestTooLarge, logpb.Command_TXN_V3, keys+1)
	expect(nil, logpb.Command_TXN_V2, keys+1)
	expect(nil, logpb.Command_TXN, keys+1)
}
