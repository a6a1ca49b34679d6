package apply_test

import (
	"context"
	"errors"
	"runtime"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/errs"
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
