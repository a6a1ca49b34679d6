package apply

import (
	"cmp"
	"context"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/budget"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
)

// opOverheadBytes is what a kept operation's response costs.
const opOverheadBytes = 96

// eagerBytesMax limits the values that every store reads for the gets of a transaction. Only the store that sends the response
// reads the others.
const eagerBytesMax = 1 << 20

// txn is a transaction being applied.
type txn struct {
	m     *Machine
	src   kv.Source // the state before it
	bytes int       // what keeping its response costs
	// v2 is true from TXN_V2 on. The other kinds refuse a second change of a key, and accept every negative revision.
	v2 bool
	// v3 is true for a TXN_V3, which limits copied. Those are the bytes of the values that puts with ignore_value write again.
	v3     bool
	copied int
	// swept are the sweeps that the responses include. Their sizes are known after the commit.
	swept []*sweep

	ops, ranges int // that ran, in nested transactions too
	deferred    int // ranges that the response reads
}

func (m *Machine) applyClientTxn(body []byte) (result, error) {
	return m.applyTxn(logpb.Command_TXN, body)
}

func (m *Machine) applyCompactorTxn(body []byte) (result, error) {
	return m.applyTxn(logpb.Command_COMPACTOR_TXN, body)
}

func (m *Machine) applyTxnV2(body []byte) (result, error) {
	return m.applyTxn(logpb.Command_TXN_V2, body)
}

func (m *Machine) applyTxnV3(body []byte) (result, error) {
	return m.applyTxn(logpb.Command_TXN_V3, body)
}

// applyInitialTxn applies a transaction only if the cluster has never had a key.
func (m *Machine) applyInitialTxn(body []byte) (result, error) {
	if m.meta.Revision > 1 {
		return result{}, nil
	}
	return m.applyClientTxn(body)
}

// applyTxn applies a transaction, and returns a response that is built when it is sent. NOSPACE refuses a transaction
// that contains a put, unless it is a COMPACTOR_TXN in the form that Kubernetes' compactor sends.
func (m *Machine) applyTxn(id logpb.Command_Kind, body []byte) (result, error) {
	var req etcdserverpb.TxnRequest
	if err := proto.Unmarshal(body, &req); err != nil {
		return refused(errMalformedBody)
	}
	compactor := id == logpb.Command_COMPACTOR_TXN
	if raised(m.meta.Alarms, etcdserverpb.AlarmType_NOSPACE) && kv.MayPut(&req) && (!compactor || !kv.IsCompactorTxn(&req)) {
		return refused(rpctypes.ErrGRPCNoSpace)
	}
	v3 := id == logpb.Command_TXN_V3
	t := txn{m: m, src: present{m}, v2: v3 || id == logpb.Command_TXN_V2, v3: v3}
	choices, err := kv.AppendChoices(make([]bool, 0, 8), t.src, &req)
	if err != nil {
		return result{}, err
	}
	reason, err := t.check(&req, &path{choices})
	if err != nil || reason != nil {
		return result{refused: reason}, err
	}
	m.write.begin()
	response, reason, err := t.gather(&req, &path{choices})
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
	lazy := &lazyTxn{state: m.state, txnResponse: *response, bytes: t.bytes, reads: t.deferred > 0 || len(t.swept) > 0}
	if t.deferred > scanMax {
		lazy.manyRanges = true
		lazy.changes = m.write.changes
		m.write.kept = true
	}
	return result{lazy: lazy}, nil
}

// path has the results of kv.AppendChoices for the transactions that a depth-first traversal has not entered yet.
type path struct{ choices []bool }

// enter returns the chosen branch of the next transaction.
func (p *path) enter(req *etcdserverpb.TxnRequest) (branch []*etcdserverpb.RequestOp, succeeded bool) {
	succeeded = p.choices[0]
	p.choices = p.choices[1:]
	if succeeded {
		return req.GetSuccess(), true
	}
	return req.GetFailure(), false
}

// check returns why the first invalid operation of the chosen branches is refused, or nil.
func (t *txn) check(req *etcdserverpb.TxnRequest, p *path) (reason, err error) {
	branch, _ := p.enter(req)
	for _, op := range branch {
		switch r := op.GetRequest().(type) {
		case *etcdserverpb.RequestOp_RequestRange:
			reason = t.checkRange(r.RequestRange)
		case *etcdserverpb.RequestOp_RequestPut:
			put := t.m.put.of(r.RequestPut)
			reason, err = t.m.checkPut(t.src, put)
		case *etcdserverpb.RequestOp_RequestDeleteRange:
			if len(r.RequestDeleteRange.Key) == 0 {
				reason = rpctypes.ErrGRPCEmptyKey
			}
		case *etcdserverpb.RequestOp_RequestTxn:
			reason, err = t.check(r.RequestTxn, p)
		}
		if reason != nil || err != nil {
			return reason, err
		}
	}
	return nil, nil
}

// checkRange returns why a range is refused.
func (t *txn) checkRange(req *etcdserverpb.RangeRequest) error {
	revision := req.Revision
	if !t.v2 {
		revision = max(revision, 0)
	}
	return cmp.Or(kv.CheckRange(req), mvcc.CheckTxnRevision(revision, t.m.meta.Revision, t.m.meta.Compact))
}

// gather runs the operations of the chosen branches. It writes nothing, so it may still refuse the transaction.
func (t *txn) gather(req *etcdserverpb.TxnRequest, p *path) (_ *txnResponse, reason, err error) {
	branch, succeeded := p.enter(req)
	response := &txnResponse{succeeded: succeeded, ops: make([]opResponse, len(branch))}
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
			o.txn, reason, err = t.gather(r.RequestTxn, p)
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

// gatherPut adds a put, or returns why it is refused. A put must not follow a put of the same key. It may follow a delete
// of the key only from TXN_V2 on. A TXN_V3 may copy only kv.CopiedBytesMax.
func (t *txn) gatherPut(o *opResponse, put *putRequest) (reason, err error) {
	w := &t.m.write
	earlier, changed := w.find(put.key)
	if changed && (!t.v2 || w.changes[earlier].puts()) {
		return rpctypes.ErrGRPCDuplicateKey, nil
	}
	prev, err := t.m.previous(put)
	if err != nil {
		return nil, err
	}
	if !changed && w.sweeps > 0 && prev.Exists() {
		_, changed = w.overlay.get(w.changes, put.key)
	}
	if changed {
		return t.recreate(put, prev), nil
	}
	if put.ignoreValue {
		t.copied += len(prev.Value)
	}
	if t.v3 && t.copied > kv.CopiedBytesMax {
		return rpctypes.ErrGRPCRequestTooLarge, nil
	}
	t.m.gatherPut(put, prev)
	if put.prevKV && prev.Exists() {
		o.prev = t.keep([]keyspace.Item{prev})
	}
	return nil, nil
}

// recreate adds the put of a key that the transaction has deleted, or returns why it is refused. stored is the
// version of the key before the transaction. The change keeps only what its rows need of that version, because commit
// omits the events.
func (t *txn) recreate(put *putRequest, stored keyspace.Item) error {
	if !t.v2 {
		return rpctypes.ErrGRPCDuplicateKey
	}
	if put.ignoreValue || put.ignoreLease {
		return rpctypes.ErrGRPCKeyNotFound // etcd panics
	}
	w := &t.m.write
	earlier, changed := w.find(put.key)
	t.m.gatherPut(put, keyspace.Item{})
	last := len(w.changes) - 1
	if changed && w.changes[earlier].replacedBy == 0 {
		w.changes[earlier].replacedBy = last
	}
	w.changes[last].prev = keyspace.Item{Version: stored.Version, Lease: stored.Lease}
	w.changes[last].prevBytes = storedSize(&stored)
	w.recreated = w.recreated || stored.Exists()
	return nil
}

// gatherDelete adds a delete, or returns why it is refused. From TXN_V2 on, the delete replaces the earlier puts in its
// range. The other kinds refuse such a delete. A long transaction hides the range afterwards, even if it was empty,
// because each walk of the row store passes the tombstones of earlier revisions.
func (t *txn) gatherDelete(o *opResponse, req *etcdserverpb.DeleteRangeRequest) (reason, err error) {
	w := &t.m.write
	puts := w.overlay.putsWithin(w.changes, kv.SpanOf(req.Key, req.RangeEnd))
	if len(puts) > 0 && !t.v2 {
		return rpctypes.ErrGRPCDuplicateKey, nil
	}
	*o, err = t.m.gatherDelete(req)
	if err != nil {
		return nil, err
	}
	if t.ops > scanMax && len(req.RangeEnd) > 0 {
		span := kv.SpanOf(req.Key, req.RangeEnd) // only this copy escapes to the heap
		if !span.Empty() {
			w.overlay.hidden.add(span)
		}
	}
	for _, put := range puts {
		c := &w.changes[put]
		if o.swept != nil {
			c.replacedBy = len(w.changes) - 1
			continue
		}
		c.replacedBy, _ = w.find(c.key)
		w.changes[c.replacedBy].follow(c)
	}
	if o.prev = t.keep(o.prev); o.swept != nil && req.PrevKv {
		t.swept = append(t.swept, o.swept.sweep)
	}
	return nil, nil
}

// gatherRange reads a single key of the current revision at once, without a value that a filter excludes. It leaves any other
// range to the response, and all ranges once that exceeds eagerBytesMax.
func (t *txn) gatherRange(o *opResponse, req *etcdserverpb.RangeRequest) error {
	changes := t.m.write.changes
	p := &pendingRange{req: req, revision: req.Revision}
	if req.Revision <= 0 {
		p.revision, p.over = t.m.meta.Revision, changes[:len(changes):len(changes)]
		t.m.write.kept = t.m.write.kept || len(changes) > 0
	}
	o.ranged = p
	t.bytes += proto.Size(req) + opOverheadBytes
	if len(req.RangeEnd) > 0 || req.Revision > 0 || t.bytes > eagerBytesMax {
		t.deferred++
		return nil
	}
	read := func(base kv.Source) (err error) {
		p.answer, err = kv.Range(&overlaid{overlay: &t.m.write.overlay, base: base, over: p.over}, req, kv.Limits{})
		return err
	}
	var err error
	withValue := !req.KeysOnly && !req.CountOnly
	if !withValue || !kv.InKeyOrder(req) {
		err = read(metadata{present{t.m}})
	}
	if err == nil && withValue && (p.answer == nil || len(p.answer.Items) > 0) {
		err = read(t.src)
	}
	if err == nil {
		p.answer.Items = t.keep(p.answer.Items)
	}
	return err
}

// evaluate reads the range after the commit, within room bytes. index and memory are shared by the
// operations of one response. ctx does not end a range that has begun, because the client cannot repeat a write to
// get its response.
func (p *pendingRange) evaluate(ctx context.Context, state *mvcc.State, index *overlay, memory *budget.Allowance, room int) (*kv.Ranged, error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	var src kv.Source = state.At(p.revision).For(p.req)
	if p.req.Revision <= 0 {
		src = &overlaid{overlay: index, base: src, over: p.over}
	}
	r, err := kv.Range(src, p.req, kv.Limits{Bytes: max(room, 1), Take: memory.Take})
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
