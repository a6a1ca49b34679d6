package kv

import (
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

// A transaction starts passes once its comparisons exceed both limits. Ordinary transactions stay below them.
const (
	directWalksMax = 8
	directStepsMax = 256 * rangeSteps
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
// of comparisons that turn out not to matter. So both run in turns: each direct evaluation gives its cost to a pass as
// credit, until that pass has ended. Together they take about twice the steps of the cheaper one.
type chooser struct {
	src Source
	top []*etcdserverpb.Compare
	txn *etcdserverpb.TxnRequest // has the nested comparisons; may be nil

	walks, steps int // of the direct evaluations
	passes       map[kind]*pass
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

// holds takes the result of a comparison from its pass if that has ended. Otherwise it evaluates the comparison
// directly, and advances the pass.
func (ch *chooser) holds(c *etcdserverpb.Compare) (bool, error) {
	var p *pass
	if ch.walks > directWalksMax && ch.steps > directStepsMax {
		p = ch.passOf(c)
		if len(p.rest) == 0 {
			return p.holds(c), nil
		}
	}
	src := ch.src
	if s, ok := src.(interface{ WithoutValues() Source }); ok && c.GetTarget() != etcdserverpb.Compare_VALUE {
		src = s.WithoutValues()
	}
	ok, steps, err := holds(src, c)
	ch.walks += min(steps, 1)
	ch.steps += steps
	if p != nil && err == nil {
		err = p.advance(src, steps)
	}
	return ok, err
}

// passOf returns the pass that evaluates a comparison. The first call creates all passes.
func (ch *chooser) passOf(c *etcdserverpb.Compare) *pass {
	if ch.passes == nil {
		kinds := make(map[kind][]*etcdserverpb.Compare)
		group(kinds, ch.top, ch.txn)
		ch.passes = make(map[kind]*pass)
		for k, all := range kinds {
			ch.passes[k] = newPass(all)
		}
	}
	return ch.passes[kindOf(c)]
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
