package mvcc

import (
	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/kv"
)

// Choices are the outcomes of a transaction's compares: its own, and those of
// the transactions nested in the chosen branch, in the order of their
// operations. All are taken before anything is written.
type Choices struct {
	Succeeded bool
	Nested    []*Choices
}

// Branch is the list of operations that was chosen.
func (c *Choices) Branch(txn *etcdserverpb.TxnRequest) []*etcdserverpb.RequestOp {
	if c.Succeeded {
		return txn.GetSuccess()
	}
	return txn.GetFailure()
}

// Choose evaluates the compares of a transaction and of those nested in it,
// against the state before it.
func Choose(src kv.Source, txn *etcdserverpb.TxnRequest) (*Choices, error) {
	succeeded, err := kv.Holds(src, txn.GetCompare())
	if err != nil {
		return nil, err
	}
	c := &Choices{Succeeded: succeeded}
	for _, op := range c.Branch(txn) {
		nested, ok := op.GetRequest().(*etcdserverpb.RequestOp_RequestTxn)
		if !ok {
			continue
		}
		choices, err := Choose(src, nested.RequestTxn)
		if err != nil {
			return nil, err
		}
		c.Nested = append(c.Nested, choices)
	}
	return c, nil
}
