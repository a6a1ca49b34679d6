package apply

import (
	"context"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/services/kv"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
)

// opOverheadBytes is what a kept operation's response costs.
const opOverheadBytes = 96

// txn is a transaction being applied.
type txn struct {
	m     *Machine
	src   kv.Source // the state before it
	bytes int       // what keeping its response costs
	// swept are the sweeps that the responses include. Their sizes are known after the commit.
	swept []*sweep

	ops, ranges int // that ran, in nested transactions too
}

func (m *Machine) applyClientTxn(body []byte) (result, error)    { return m.applyTxn(body, false) }
func (m *Machine) applyCompactorTxn(body []byte) (result, error) { return m.applyTxn(body, true) }

// applyTxn applies a transaction. Under NOSPACE it refuses one that contains a put, unless compactor is
// true and the transaction is that of Kubernetes' compactor.
func (m *Machine) applyTxn(body []byte, compactor bool) (result, error) {
	var req etcdserverpb.TxnRequest
	if err := proto.Unmarshal(body, &req); err != nil {
		return refused(errMalformedBody)
	}
	if raised(m.meta.Alarms, etcdserverpb.AlarmType_NOSPACE) && kv.MayPut(&req) && (!compactor || !kv.IsCompactorTxn(&req)) {
		return refused(rpctypes.ErrGRPCNoSpace)
	}
	t := txn{m: m, src: present{m}}
	choices, err := mvcc.Choose(t.src, &req)
	if err != nil {
		return result{}, err
	}
	// Everything that can be refused is refused before anything is gathered.
	if reason, err := t.check(&req, choices); err != nil || reason != nil {
		return result{refused: reason}, err
	}
	m.write.begin()
	response, reason, err := t.gather(&req, choices)
	if err != nil || reason != nil {
		return result{refused: reason}, err
	}
	m.commit()
	for _, s := range t.swept {
		t.bytes += s.bytes + int(s.keys)*opOverheadBytes
	}
	m.effects.Ranges += t.ranges
	if t.ops > 1 {
		m.effects.Txns++
	}
	return result{lazy: &lazyTxn{state: m.state, txnResponse: *response, bytes: t.bytes}}, nil
}

// check validates the operations of the chosen branches, in order.
func (t *txn) check(req *etcdserverpb.TxnRequest, c *mvcc.Choices) (reason, err error) {
	nested := c.Nested
	for _, op := range c.Branch(req) {
		switch r := op.GetRequest().(type) {
		case *etcdserverpb.RequestOp_RequestRange:
			if reason = kv.CheckRange(r.RequestRange); reason == nil {
				reason = mvcc.CheckRevision(r.RequestRange.Revision, t.m.meta.Revision, t.m.meta.Compact)
			}
		case *etcdserverpb.RequestOp_RequestPut:
			put := t.m.put.of(r.RequestPut)
			reason, err = t.m.checkPut(t.src, put)
		case *etcdserverpb.RequestOp_RequestDeleteRange:
			if len(r.RequestDeleteRange.Key) == 0 {
				reason = rpctypes.ErrGRPCEmptyKey
			}
		case *etcdserverpb.RequestOp_RequestTxn:
			reason, err = t.check(r.RequestTxn, nested[0])
			nested = nested[1:]
		}
		if reason != nil || err != nil {
			return reason, err
		}
	}
	return nil, nil
}

// gather runs the operations of the chosen branches. A key that is put where
// the transaction changed it before is refused: gateways do not let that
// through, and one key has one change in a revision.
func (t *txn) gather(req *etcdserverpb.TxnRequest, c *mvcc.Choices) (_ *txnResponse, reason, err error) {
	branch, nested := c.Branch(req), c.Nested
	response := &txnResponse{succeeded: c.Succeeded, ops: make([]opResponse, len(branch))}
	t.bytes += opOverheadBytes * (1 + len(branch))
	for i, op := range branch {
		o := &response.ops[i]
		if op.GetRequestTxn() == nil {
			t.ops++
		}
		switch r := op.GetRequest().(type) {
		case *etcdserverpb.RequestOp_RequestRange:
			o.kind = fieldOpRange
			t.ranges++
			err = t.gatherRange(o, r.RequestRange)
		case *etcdserverpb.RequestOp_RequestPut:
			o.kind = fieldOpPut
			reason, err = t.gatherPut(o, t.m.put.of(r.RequestPut))
		case *etcdserverpb.RequestOp_RequestDeleteRange:
			reason, err = t.gatherDelete(o, r.RequestDeleteRange)
		case *etcdserverpb.RequestOp_RequestTxn:
			o.kind = fieldOpTxn
			o.txn, reason, err = t.gather(r.RequestTxn, nested[0])
			nested = nested[1:]
		}
		if reason != nil || err != nil {
			return nil, reason, err
		}
		o.revision = t.revision()
	}
	return response, nil, nil
}

// revision is the one that an inner header shows: the next one after the first
// write.
func (t *txn) revision() int64 {
	if len(t.m.write.changes) > 0 {
		return t.m.meta.Revision + 1
	}
	return t.m.meta.Revision
}

// keep counts the items of a response and returns them. It returns nil once the transaction's response is too
// large to be sent.
func (t *txn) keep(items []keyspace.Item) []keyspace.Item {
	for i := range items {
		t.bytes += len(items[i].Key) + len(items[i].Value) + opOverheadBytes
	}
	if t.bytes > outcome.BodyBytesMax {
		return nil
	}
	return items
}

// gatherPut adds a put, unless the transaction has already changed its key.
func (t *txn) gatherPut(o *opResponse, put *putRequest) (reason, err error) {
	w := &t.m.write
	if _, changed := w.find(put.key); changed {
		return rpctypes.ErrGRPCDuplicateKey, nil
	}
	prev, err := t.src.Get(put.key)
	if err != nil {
		return nil, err
	}
	if w.sweeps > 0 && prev.Exists() && swept(w.changes, put.key) {
		return rpctypes.ErrGRPCDuplicateKey, nil
	}
	t.m.gatherPut(put, prev)
	if put.prevKV && prev.Exists() {
		o.prev = t.keep([]keyspace.Item{prev})
	}
	return nil, nil
}

// gatherDelete deletes the keys of a range that exist after the transaction's earlier changes. It refuses a range
// in which the transaction has put a key.
func (t *txn) gatherDelete(o *opResponse, req *etcdserverpb.DeleteRangeRequest) (reason, err error) {
	w := &t.m.write
	r := rangeOf(req)
	for i := range w.changes {
		if c := &w.changes[i]; c.item.Exists() && r.holds(c.key) {
			return rpctypes.ErrGRPCDuplicateKey, nil
		}
	}
	if *o, err = t.m.gatherDelete(r, req.PrevKv); err != nil {
		return nil, err
	}
	if o.prev = t.keep(o.prev); o.swept != nil && req.PrevKv {
		t.swept = append(t.swept, o.swept.sweep)
	}
	return nil, nil
}

// gatherRange notes what a range is of. It is read later, unless it is of one
// key, which costs a look-up.
func (t *txn) gatherRange(o *opResponse, req *etcdserverpb.RangeRequest) error {
	changes := t.m.write.changes
	p := &pendingRange{req: req, revision: req.Revision}
	if req.Revision <= 0 {
		p.revision, p.over = t.m.meta.Revision, changes[:len(changes):len(changes)]
		t.m.write.kept = t.m.write.kept || len(changes) > 0
	}
	o.ranged = p
	t.bytes += proto.Size(req) + opOverheadBytes
	if len(req.RangeEnd) > 0 || req.Revision > 0 {
		return nil
	}
	var err error
	p.answer, err = kv.Range(&overlaid{base: t.src, over: p.over}, req, 0)
	if err == nil {
		p.answer.Items = t.keep(p.answer.Items)
	}
	return err
}

// evaluate reads the range, after the transaction was applied.
func (p *pendingRange) evaluate(ctx context.Context, state *mvcc.State, room int) (*kv.Ranged, error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	r, err := kv.Range(&overlaid{base: state.At(p.revision).For(p.req), over: p.over}, p.req, max(room, 1))
	if err != nil {
		return nil, err
	}
	if r.Large {
		return nil, errs.ErrOutcomeTooLarge
	}
	return r, state.Intact(p.revision)
}

// of fills the request from etcd's, for a put within a transaction.
func (r *putRequest) of(p *etcdserverpb.PutRequest) *putRequest {
	*r = putRequest{key: p.Key, value: p.Value, lease: p.Lease, prevKV: p.PrevKv, ignoreValue: p.IgnoreValue, ignoreLease: p.IgnoreLease}
	return r
}
