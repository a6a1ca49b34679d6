package apply

import (
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
)

// walk calls each with some existing keys in order, until each returns false. It can be repeated. The items
// may lack their values.
type walk func(each func(*keyspace.Item) bool) error

// walkOf returns the walk over the keys of a delete that exist in src after the changes in over. The walk reads these
// changes through index, and skips the spans that index hides.
func walkOf(req *etcdserverpb.DeleteRangeRequest, src kv.Source, over []change, index *overlay) walk {
	lo, hi, single := kv.Bounds(req.Key, req.RangeEnd)
	return func(each func(*keyspace.Item) bool) error {
		src := src
		if len(over) > 0 || index.hidden.ends.Len() > 0 {
			src = &overlaid{overlay: index, base: src, over: over}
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

// gatherDelete deletes the keys of a range that exist after the command's earlier changes. It adds either a change for
// each key or one sweep, and returns the response.
func (m *Machine) gatherDelete(req *etcdserverpb.DeleteRangeRequest) (opResponse, error) {
	w := &m.write
	earlier := slices.Clip(w.changes)
	s, err := m.gatherWalk(walkOf(req, metadata{present{m}}, earlier, &w.overlay), req.PrevKv)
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
	if len(deletes) > 0 {
		deletes[0].following = len(deletes) - 1
	}
	if req.PrevKv {
		op.prev = make([]keyspace.Item, len(deletes))
		for i := range deletes {
			op.prev[i] = deletes[i].prev
		}
	}
	return op, err
}

// gatherWalk adds a delete for each key of a walk. If these deletes exceed the memory limit, it replaces them by one
// sweep and returns that sweep. A sweep reads no value of a key that the keyspace has. Neither do the deletes of a quiet
// machine, unless prevKV asks for the values.
func (m *Machine) gatherWalk(keys walk, prevKV bool) (*sweep, error) {
	w := &m.write
	before := len(w.changes)
	bytesBefore := w.bytes
	index := w.index
	w.index = nil // the index gets the deletes only if they fit
	fits := true
	err := keys(func(it *keyspace.Item) bool {
		if fits = heldBytes(it) <= m.room(); fits {
			w.delete(it, m.meta.Revision+1)
		}
		return fits
	})
	for i := before; err == nil && fits && i < len(w.changes); i++ {
		if c := &w.changes[i]; c.prev.ValueOmitted && (prevKV || !m.Quiet) {
			c.prev, err = m.readStored(c.key)
		}
	}
	w.index = index
	if err != nil || fits {
		for i := before; index != nil && i < len(w.changes); i++ {
			index[string(w.changes[i].key)] = i
		}
		return nil, err
	}
	clear(w.changes[before:])
	s := &sweep{walk: keys}
	w.changes = append(w.changes[:before], change{sweep: s})
	w.bytes = bytesBefore
	w.sweeps++
	return s, nil
}
