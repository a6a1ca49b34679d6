package request

import pb "go.etcd.io/etcd/api/v3/etcdserverpb"

// Kind is the kind of an operation on keys.
type Kind string

// The kinds of operations.
const (
	Get     Kind = "get"
	Put     Kind = "put"
	Delete  Kind = "delete"
	Compare Kind = "compare"
)

// Op is an operation on a key or a range.
type Op struct {
	Kind          Kind
	Key, RangeEnd []byte
}

// Writes reports whether the operation changes keys.
func (o Op) Writes() bool { return o.Kind == Put || o.Kind == Delete }

// Ops iterates over the operations of the request. For a transaction, it yields both branches and then the comparisons.
func (r *Record) Ops(yield func(Op) bool) {
	switch m := r.Request.(type) {
	case *pb.RangeRequest:
		yield(Op{Get, m.Key, m.RangeEnd})
	case *pb.PutRequest:
		yield(Op{Put, m.Key, nil})
	case *pb.DeleteRangeRequest:
		yield(Op{Delete, m.Key, m.RangeEnd})
	case *pb.TxnRequest:
		txnOps(m, yield)
	}
}

func txnOps(txn *pb.TxnRequest, yield func(Op) bool) bool {
	for _, branch := range [...][]*pb.RequestOp{txn.GetSuccess(), txn.GetFailure()} {
		for _, op := range branch {
			if simple, ok := OpOf(op); ok && !yield(simple) || !ok && !txnOps(op.GetRequestTxn(), yield) {
				return false
			}
		}
	}
	for _, c := range txn.GetCompare() {
		if !yield(Op{Compare, c.GetKey(), c.GetRangeEnd()}) {
			return false
		}
	}
	return true
}

// OpOf converts an operation of a transaction. It returns false for a nested transaction and for an empty operation.
func OpOf(op *pb.RequestOp) (Op, bool) {
	switch m := op.GetRequest().(type) {
	case *pb.RequestOp_RequestRange:
		return Op{Get, m.RequestRange.GetKey(), m.RequestRange.GetRangeEnd()}, true
	case *pb.RequestOp_RequestPut:
		return Op{Put, m.RequestPut.GetKey(), nil}, true
	case *pb.RequestOp_RequestDeleteRange:
		return Op{Delete, m.RequestDeleteRange.GetKey(), m.RequestDeleteRange.GetRangeEnd()}, true
	}
	return Op{}, false
}
