package kv

import (
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
)

// A transaction switches to passes once its comparisons exceed both limits. Ordinary transactions stay below them.
const (
	directWalksMax = 8
	directStepsMax = 128 * (rangeSteps + 2)
)

// Holds reports whether all comparisons of a transaction are true. If src has a method WithoutValues() Source, the
// comparisons that need no values read its result.
func Holds(src Source, all []*etcdserverpb.Compare) (bool, error) {
	ch := chooser{src: src, top: all}
	return ch.allHold(all)
}

// AppendChoices appends whether a transaction succeeds, and then the choices of each transaction in the chosen branch,
// depth first. All comparisons read src as in Holds. The cost grows with the sum of the comparisons and their keys, not
// with the product.
func AppendChoices(choices []bool, src Source, txn *etcdserverpb.TxnRequest) ([]bool, error) {
	ch := chooser{src: src, top: txn.GetCompare(), txn: txn}
	return ch.choose(choices, txn)
}

// chooser evaluates the comparisons of one transaction.
//
// Direct evaluation reads a key again for each comparison. A pass reads each key once, but it also reads the ranges
// of comparisons that turn out not to matter. So the first comparisons are direct, and all others use passes.
type chooser struct {
	src Source
	top []*etcdserverpb.Compare
	txn *etcdserverpb.TxnRequest // has the nested comparisons; may be nil

	walks, steps int // of the direct evaluations
	// kinds has all comparisons, once the direct evaluations have ended. held has the results of the passes so far.
	kinds map[kind][]*etcdserverpb.Compare
	held  map[*etcdserverpb.Compare]bool
}

// kind is what the comparisons of a pass have in common.
type kind struct{ target, operator uint32 }

// kindOf treats all unknown targets as one, and likewise all unknown operators, so that there are few passes.
func kindOf(c *etcdserverpb.Compare) kind {
	return kind{
		target:   min(uint32(c.GetTarget()), uint32(etcdserverpb.Compare_LEASE)+1),
		operator: min(uint32(c.GetResult()), uint32(etcdserverpb.Compare_NOT_EQUAL)+1),
	}
}

func (ch *chooser) choose(choices []bool, txn *etcdserverpb.TxnRequest) ([]bool, error) {
	succeeded, err := ch.allHold(txn.GetCompare())
	choices = append(choices, succeeded)
	branch := txn.GetFailure()
	if succeeded {
		branch = txn.GetSuccess()
	}
	for _, op := range branch {
		nested, ok := op.GetRequest().(*etcdserverpb.RequestOp_RequestTxn)
		if ok && err == nil {
			choices, err = ch.choose(choices, nested.RequestTxn)
		}
	}
	return choices, err
}

func (ch *chooser) allHold(all []*etcdserverpb.Compare) (bool, error) {
	for _, c := range all {
		ok, err := ch.holds(c)
		if err != nil || !ok {
			return false, err
		}
	}
	return true, nil
}

// holds evaluates a comparison directly, or takes its result from the pass of its kind.
func (ch *chooser) holds(c *etcdserverpb.Compare) (bool, error) {
	src := ch.src
	if s, ok := src.(interface{ WithoutValues() Source }); ok && c.GetTarget() != etcdserverpb.Compare_VALUE {
		src = s.WithoutValues()
	}
	if ch.walks <= directWalksMax || ch.steps <= directStepsMax {
		ok, steps, err := holds(src, c)
		ch.walks += min(steps, 1)
		ch.steps += steps
		return ok, err
	}
	if ch.kinds == nil {
		ch.kinds = make(map[kind][]*etcdserverpb.Compare)
		ch.held = make(map[*etcdserverpb.Compare]bool)
		group(ch.kinds, ch.top, ch.txn)
	}
	var err error
	all := ch.kinds[kindOf(c)]
	if all != nil {
		delete(ch.kinds, kindOf(c))
		err = newPass(all, ch.held).run(src)
	}
	held, hasKey := ch.held[c]
	return held || (!hasKey && holdsFor(c, &keyspace.Item{})), err
}

// group adds some comparisons to kinds, and all that are nested in either branch of txn.
func group(kinds map[kind][]*etcdserverpb.Compare, all []*etcdserverpb.Compare, txn *etcdserverpb.TxnRequest) {
	for _, c := range all {
		kinds[kindOf(c)] = append(kinds[kindOf(c)], c)
	}
	for _, op := range slices.Concat(txn.GetSuccess(), txn.GetFailure()) {
		group(kinds, op.GetRequestTxn().GetCompare(), op.GetRequestTxn())
	}
}
