package apply

import (
	"cmp"
	"context"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/quartet-kv/quartet/services/lib/budget"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
)

// Numbers of fields of etcd's responses.
const (
	fieldPutPrevKV     = 2
	fieldDeleted       = 2
	fieldDeletePrevKVs = 3
	fieldTxnSucceeded  = 2
	fieldTxnResponses  = 3
	fieldOpRange       = 1 // of ResponseOp
	fieldOpPut         = 2
	fieldOpDelete      = 3
	fieldOpTxn         = 4
	fieldGrantID       = 2
	fieldGrantTTL      = 3
)

// opResponse is how one operation of a transaction ended. A delete that is a
// command of its own is one too.
type opResponse struct {
	kind     protowire.Number // of ResponseOp; 0 is an operation of no kind
	revision int64            // the header's
	deleted  int64
	prev     []keyspace.Item // prev_kv of a put, prev_kvs of a delete
	swept    *sweptResponse  // replaces deleted and prev
	ranged   *pendingRange
	txn      *txnResponse
}

// txnResponse is a transaction's response, encoded when it is sent.
type txnResponse struct {
	succeeded bool
	ops       []opResponse
}

// lazyTxn is the body of a transaction's outcome.
type lazyTxn struct {
	state *mvcc.State
	txnResponse
	bytes int
	// reads is true if Build has to read a range, or the previous key-values of a sweep.
	reads bool
	// changes are all changes of the transaction if it has many ranges, and nil otherwise.
	changes    []change
	manyRanges bool
}

// pendingRange is a range within a transaction: at a revision, with what the
// transaction had changed before it.
type pendingRange struct {
	req      *etcdserverpb.RangeRequest
	revision int64
	over     []change
	answer   *kv.Ranged // set when it could be answered at no cost
}

// Bytes implements outcome.Lazy.
func (t *lazyTxn) Bytes() int { return t.bytes }

// Build implements outcome.Lazy. It hides the keys that the transaction has created from the start. The previous
// revision lacks these keys, but each range would have to look them up to find that out. If the transaction has
// many ranges, they also share their counts.
func (t *lazyTxn) Build(ctx context.Context) ([]byte, error) {
	memory := budget.NewAllowance(t.state.MemoryLimit)
	if t.bytes > outcome.BodyBytesMax || !takeBody(&memory, t.bytes) { // txn.keep drops items beyond the first limit
		return nil, errs.ErrOutcomeTooLarge
	}
	if !t.reads {
		return t.append(ctx, nil, t.state, nil, nil, outcome.BodyBytesMax)
	}
	index := &overlay{}
	for i := range t.changes {
		if c := &t.changes[i]; c.sweep == nil && !c.prev.Exists() {
			index.hidden.add(kv.SpanOf(c.key, nil))
		}
	}
	if t.manyRanges {
		index.remaining.reset(t.appendBorders(nil))
	}
	return t.append(ctx, nil, t.state, index, new(memory), outcome.BodyBytesMax)
}

// takeBody reports whether there is memory for the body of a response, and for the copy that gRPC sends.
func takeBody(memory *budget.Allowance, bytes int) bool {
	return memory.Take(int64(bytes), int64(bytes))
}

// appendBorders appends the bounds of all ranges and sweeps. A missing upper bound becomes a border above
// almost all keys, so that the counts of open ranges are remembered too.
func (t *txnResponse) appendBorders(borders []string) []string {
	const high = "\xff"
	for i := range t.ops {
		switch o := &t.ops[i]; {
		case o.txn != nil:
			borders = o.txn.appendBorders(borders)
		case o.swept != nil:
			borders = append(borders, o.swept.span.Lo, cmp.Or(o.swept.span.Hi, high))
		case o.ranged != nil:
			span := kv.SpanOf(o.ranged.req.Key, o.ranged.req.RangeEnd)
			borders = append(borders, span.Lo, cmp.Or(span.Hi, high))
		}
	}
	return borders
}

// append appends the TxnResponse without its header, and fails if b would exceed room bytes. All operations share
// index, so they must be appended in order.
func (t *txnResponse) append(ctx context.Context, b []byte, state *mvcc.State, index *overlay, memory *budget.Allowance, room int) ([]byte, error) {
	if t.succeeded {
		b = kv.AppendInt(b, fieldTxnSucceeded, 1)
	}
	for i := range t.ops {
		op, start := &t.ops[i], len(b)
		var err error
		b, err = op.append(ctx, b, state, index, memory, room)
		if err != nil {
			return nil, err
		}
		if op.kind != 0 {
			b = kv.Enclose(b, start, op.kind)
		}
		if b = kv.Enclose(b, start, fieldTxnResponses); len(b) > room {
			return nil, errs.ErrOutcomeTooLarge
		}
	}
	return b, nil
}

// append appends the response of one operation, and evaluates it first if it is a deferred range. room is the limit on
// the length of b.
func (o *opResponse) append(ctx context.Context, b []byte, state *mvcc.State, index *overlay, memory *budget.Allowance, room int) ([]byte, error) {
	switch o.kind {
	case fieldOpTxn:
		// Etcd fills in the outermost header only; a nested one is there, empty.
		return o.txn.append(ctx, kv.AppendMessage(b, kv.FieldHeader, nil), state, index, memory, room)
	case fieldOpRange:
		answer := o.ranged.answer
		if answer == nil {
			var err error
			answer, err = o.ranged.evaluate(ctx, state, index, memory, room-len(b))
			if err != nil {
				return nil, err
			}
		}
		return answer.AppendBody(kv.AppendHeader(b, o.revision)), nil
	case fieldOpPut:
		b = kv.AppendHeader(b, o.revision)
		for i := range o.prev {
			b = kv.AppendField(b, fieldPutPrevKV, &o.prev[i])
		}
		return b, nil
	case fieldOpDelete:
		if b = kv.AppendHeader(b, o.revision); o.swept != nil {
			return o.swept.append(b, index, room)
		}
		return o.appendDelete(b), nil
	default:
		return b, nil
	}
}

// appendDelete appends the DeleteRangeResponse of a delete that was no sweep, without its header.
func (o *opResponse) appendDelete(b []byte) []byte {
	b = kv.AppendInt(b, fieldDeleted, o.deleted)
	for i := range o.prev {
		b = kv.AppendField(b, fieldDeletePrevKVs, &o.prev[i])
	}
	return b
}

// sweptResponse is the response to a delete that was a sweep. It reads the deleted key-values from the previous
// revision when it is sent, so only the store that the proposer listens to needs memory for them.
type sweptResponse struct {
	*sweep
	state    *mvcc.State
	req      *etcdserverpb.DeleteRangeRequest
	revision int64    // before the command
	over     []change // the earlier changes of the transaction
}

// Bytes implements outcome.Lazy. It includes the body, so that the hub refuses a body beyond its limit.
func (r *sweptResponse) Bytes() int {
	if !r.req.PrevKv {
		return 0
	}
	return r.fieldBytes
}

// Build implements outcome.Lazy.
func (r *sweptResponse) Build(context.Context) ([]byte, error) {
	memory := budget.NewAllowance(r.state.MemoryLimit)
	if !takeBody(&memory, r.Bytes()) {
		return nil, errs.ErrOutcomeTooLarge
	}
	return r.append(nil, &overlay{}, outcome.BodyBytesMax)
}

// append appends the DeleteRangeResponse without its header, and fails if b would exceed room bytes. It reads the
// transaction's earlier changes through index.
func (r *sweptResponse) append(b []byte, index *overlay, room int) ([]byte, error) {
	b = kv.AppendInt(b, fieldDeleted, r.keys)
	if !r.req.PrevKv {
		return b, nil
	}
	if len(b)+r.fieldBytes > room {
		return nil, errs.ErrOutcomeTooLarge
	}
	const followingBytes = 64 << 10 // the rest of a transaction's response should not cause a copy
	b = slices.Grow(b, r.fieldBytes+min(r.fieldBytes, followingBytes))
	err := walkOf(r.req, r.state.At(r.revision), r.over, index)(func(it *keyspace.Item) bool {
		b = kv.AppendField(b, fieldDeletePrevKVs, it)
		return true
	})
	return b, cmp.Or(err, r.state.Intact(r.revision))
}
