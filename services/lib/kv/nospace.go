package kv

import "go.etcd.io/etcd/api/v3/etcdserverpb"

const (
	// compactorKey is the key through which Kubernetes' API servers agree on which of them compacts.
	compactorKey = "compact_rev_key"
	// compactorValueBytesMax is the length of the longest decimal int64.
	compactorValueBytesMax = 20
)

// MayPut reports whether any branch of a transaction has a put. NOSPACE refuses such a transaction,
// whichever branch would be chosen.
func MayPut(r *etcdserverpb.TxnRequest) bool {
	for _, branch := range [][]*etcdserverpb.RequestOp{r.Success, r.Failure} {
		for _, op := range branch {
			if op.GetRequestPut() != nil || op.GetRequestTxn() != nil && MayPut(op.GetRequestTxn()) {
				return true
			}
		}
	}
	return false
}

// IsCompactorTxn reports whether a transaction is the one that Kubernetes sends before each compaction.
// That transaction compares the version of compactorKey, and then either puts a revision or reads the key.
//
// The state machine's results depend on this function, so a change needs a new protocol version.
func IsCompactorTxn(r *etcdserverpb.TxnRequest) bool {
	if len(r.Compare) != 1 || len(r.Success) != 1 || len(r.Failure) != 1 {
		return false
	}
	compare, put, get := r.Compare[0], r.Success[0].GetRequestPut(), r.Failure[0].GetRequestRange()
	return string(compare.GetKey()) == compactorKey && len(compare.GetRangeEnd()) == 0 &&
		string(put.GetKey()) == compactorKey && len(put.Value) <= compactorValueBytesMax &&
		put.Lease == 0 && !put.IgnoreValue && !put.IgnoreLease &&
		string(get.GetKey()) == compactorKey && len(get.RangeEnd) == 0
}
