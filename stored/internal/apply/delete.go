package apply

import (
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/services/kv"
)

// walk calls each with some existing keys in order, until each returns false. It can be repeated. The items
// may lack their values.
type walk func(each func(*keyspace.Item) bool) error

// walkOf returns the walk over the keys of a delete that exist in src after some changes.
func walkOf(req *etcdserverpb.DeleteRangeRequest, src kv.Source, over []change) walk {
	lo, hi, single := kv.Bounds(req.Key, req.RangeEnd)
	return func(each func(*keyspace.Item) bool) error {
		src := src
		if len(over) > 0 {
			src = &overlaid{base: src, over: over}
		}
		if !single {
			return src.Ascend(lo, hi, 0, each)
		}
		it, err := src.Get(lo)
		if err == nil && it.Exists() {
			each(&it)
		}
		return err
	}
}

func (m *Machine) applyDeleteRange(body []byte) (result, error) {
	var req etcdserverpb.DeleteRangeRequest
	if err := proto.Unmarshal(body, &req); err != nil {
		return refused(errMalformedBody)
	}
	if len(req.Key) == 0 {
		return refused(rpctypes.ErrGRPCEmptyKey)
	}
	m.write.begin()
	op, err := m.gatherDelete(&req)
	if err != nil {
		return result{}, err
	}
	if m.commit(); op.swept != nil {
		return result{lazy: op.swept}, nil
	}
	return result{body: op.appendDelete(nil)}, nil
}

// gatherDelete adds the deletes of the keys of a range that exist after the command's earlier changes, and returns
// the response.
func (m *Machine) gatherDelete(req *etcdserverpb.DeleteRangeRequest) (opResponse, error) {
	w := &m.write
	earlier := slices.Clip(w.changes)
	s, err := m.gatherWalk(walkOf(req, metadata{present{m}}, earlier))
	op := opResponse{kind: fieldOpDelete}
	if s != nil {
		s.span = kv.SpanOf(req.Key, req.RangeEnd)
		op.swept = &sweptResponse{sweep: s, state: m.state, req: req}
		if req.PrevKv {
			op.swept.revision, op.swept.over, w.kept = m.meta.Revision, earlier, true
		}
		return op, err
	}
	deletes := w.changes[len(earlier):]
	op.deleted = int64(len(deletes))
	if req.PrevKv {
		op.prev = make([]keyspace.Item, len(deletes))
		for i := range deletes {
			op.prev[i] = deletes[i].prev
		}
	}
	return op, err
}

// gatherWalk adds the delete of every key of a walk. If the keys do not fit in memory, it adds and returns a
// sweep instead, which reads no value of a key that the keyspace has.
func (m *Machine) gatherWalk(keys walk) (*sweep, error) {
	w := &m.write
	before, bytesBefore := len(w.changes), w.bytes
	fits := true
	err := keys(func(it *keyspace.Item) bool {
		if fits = heldBytes(it) <= m.room(); fits {
			w.delete(it, m.meta.Revision+1)
		}
		return fits
	})
	for i := before; err == nil && fits && i < len(w.changes); i++ {
		if c := &w.changes[i]; c.prev.ValueOmitted {
			c.prev, err = m.readStored(c.key)
		}
	}
	if err != nil || fits {
		return nil, err
	}
	clear(w.changes[before:])
	s := &sweep{walk: keys}
	w.changes, w.bytes, w.index = append(w.changes[:before], change{sweep: s}), bytesBefore, nil
	w.sweeps++
	return s, nil
}
