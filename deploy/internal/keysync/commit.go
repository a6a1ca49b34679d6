package keysync

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// committer writes batches of changes, and repeats a transaction that gets no response. The unanswered attempt may still
// reach the cluster at any later time, and must then change nothing. Each write is therefore guarded by its key's revision.
//
// That does not protect a transaction that only creates keys, because its guards hold again once those keys are deleted.
// Such a transaction also compares the revision of a witness, which is an existing key that already has its final value.
// After an unanswered attempt, the committer writes the witness again, which fences the attempt permanently.
type committer struct {
	client   *clientv3.Client
	warnings io.Writer
	witness  *change // nil if no such key is known
}

// commitResult describes a transaction and its attempts.
type commitResult struct {
	revision   int64 // 0 if a guard has failed in the last attempt
	unanswered bool  // the outcome of an earlier attempt is unknown
	fenced     int64 // the revision at which the witness was written again, or 0
}

// offerWitness makes a key the witness if it needs no write and has no lease.
func (w *committer) offerWitness(c change) {
	if c.Action == equal && c.Lease == 0 {
		w.witness = &c
	}
}

// commit writes a batch as one transaction, unless one of its keys has changed.
func (w *committer) commit(ctx context.Context, batch []change) (result commitResult, err error) {
	var guards []clientv3.Cmp
	var ops []clientv3.Op
	for _, c := range batch {
		guards = append(guards, c.guard())
		ops = append(ops, c.op())
	}
	onlyCreates := len(batch) > 0 && !slices.ContainsFunc(batch, func(c change) bool { return c.ModRevision != 0 })
	var resp *clientv3.TxnResponse
	if onlyCreates && w.witness != nil {
		resp, err = w.sendWitnessed(ctx, guards, ops, &result)
	}
	if resp == nil && err == nil {
		var unanswered bool
		resp, unanswered, err = w.send(ctx, clientv3.OpTxn(guards, ops, nil))
		result.unanswered = result.unanswered || unanswered
		if onlyCreates && unanswered {
			fmt.Fprintf(w.warnings, "warning: a request to create the keys from %q to %q got no response; "+
				"if it arrives after all of these keys have been deleted, it creates them again\n", batch[0].Key, batch[len(batch)-1].Key)
		}
	}
	if err != nil || !resp.Succeeded {
		return result, err
	}
	result.revision = resp.Header.Revision
	for _, c := range batch {
		if c.Action != remove {
			w.offerWitness(change{Action: equal, Key: c.Key, Lease: c.Lease, ModRevision: result.revision})
		}
	}
	return result, nil
}

// sendWitnessed sends a transaction that also guards the witness, and fences its unanswered attempts. It returns neither
// a response nor an error if the witness is of no use, because it has changed or does not fit into the transaction.
func (w *committer) sendWitnessed(ctx context.Context, guards []clientv3.Cmp, ops []clientv3.Op, result *commitResult) (resp *clientv3.TxnResponse, err error) {
	witness := w.witness
	read := clientv3.OpGet(witness.Key, clientv3.WithKeysOnly())
	resp, result.unanswered, err = w.send(ctx, clientv3.OpTxn(append(guards, witness.guard()), ops, []clientv3.Op{read}))
	if isTooLarge(err) || errors.Is(err, rpctypes.ErrTooManyOps) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if !resp.Succeeded {
		kvs := resp.Responses[0].GetResponseRange().GetKvs()
		if len(kvs) == 0 || kvs[0].ModRevision != witness.ModRevision {
			w.witness = nil
			return nil, nil
		}
	}
	if !result.unanswered {
		return resp, nil
	}
	rewrite := clientv3.OpPut(witness.Key, "", clientv3.WithIgnoreValue())
	fence, _, err := w.send(ctx, clientv3.OpTxn([]clientv3.Cmp{witness.guard()}, []clientv3.Op{rewrite}, nil))
	if err == nil && fence.Succeeded { // otherwise the witness has changed, which is a fence too
		result.fenced = fence.Header.Revision
		witness.ModRevision = result.fenced
	}
	return resp, err
}

// send repeats a transaction until it gets a response, and reports whether an attempt has an unknown outcome.
func (w *committer) send(ctx context.Context, txn clientv3.Op) (_ *clientv3.TxnResponse, unanswered bool, _ error) {
	resp, err := retry(ctx, func(ctx context.Context) (clientv3.OpResponse, error) {
		resp, err := w.client.Do(ctx, txn)
		refused := errors.Is(err, rpctypes.ErrNoLeader) || errors.Is(err, rpctypes.ErrTooManyRequests)
		unanswered = unanswered || isTransient(err) && !refused
		return resp, err
	})
	return resp.Txn(), unanswered, err
}
