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

// errConflict is returned by committer.commit if another client has changed a key of the batch.
var errConflict = errors.New("another client is changing it at the same time")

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
	revision   int64 // 0 if the batch only deletes keys, and its response was lost
	unanswered bool  // the outcome of an earlier attempt is unknown
	fenced     int64 // the revision at which the witness was written again, or 0
}

// offerWitness makes a key the witness if it needs no write and has no lease.
func (w *committer) offerWitness(c change) {
	if c.Action == equal && c.Lease == 0 {
		w.witness = &c
	}
}

// commit writes a batch as one transaction, or returns errConflict if one of its keys has changed. If an attempt gets no
// response and a later attempt is refused, commit reads the keys to find out whether the batch was applied.
func (w *committer) commit(ctx context.Context, batch []*change) (result commitResult, err error) {
	var guards []clientv3.Cmp
	var ops []clientv3.Op
	for _, c := range batch {
		guards = append(guards, c.guard())
		ops = append(ops, c.op())
	}
	onlyCreates := len(batch) > 0 && !slices.ContainsFunc(batch, func(c *change) bool { return c.ModRevision != 0 })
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
	if err == nil && !resp.Succeeded {
		err = errConflict
	}
	if result.unanswered && (errors.Is(err, errConflict) || exceedsLimit(err)) { // the first endpoint may have higher limits
		result.revision, err = w.confirm(ctx, batch, err)
		return result, err
	}
	if err != nil {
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

// confirm returns refusal unless the cluster has every write of a batch. It returns the revision of the batch, which is
// the oldest one among its keys, or 0 if it only deletes keys.
func (w *committer) confirm(ctx context.Context, batch []*change, refusal error) (revision int64, err error) {
	versions, _, err := readKeys(ctx, w.client, batch, 0)
	if err != nil {
		return 0, err
	}
	for i, kv := range versions {
		switch c := batch[i]; {
		case c.Action == remove && kv == nil:
		case c.Action == remove, kv == nil, !c.matches(kv):
			return 0, refusal
		case revision == 0, kv.ModRevision < revision:
			revision = kv.ModRevision
		}
	}
	return revision, nil
}

// sendWitnessed sends a transaction that also guards the witness, and fences its unanswered attempts. It returns neither
// a response nor an error if the witness is of no use, because it has changed or does not fit into the transaction.
func (w *committer) sendWitnessed(ctx context.Context, guards []clientv3.Cmp, ops []clientv3.Op, result *commitResult) (resp *clientv3.TxnResponse, err error) {
	witness := w.witness
	read := clientv3.OpGet(witness.Key, clientv3.WithKeysOnly())
	resp, result.unanswered, err = w.send(ctx, clientv3.OpTxn(append(guards, witness.guard()), ops, []clientv3.Op{read}))
	switch {
	case exceedsLimit(err): // an endpoint with higher limits may still get an unanswered attempt
	case err != nil:
		return nil, err
	case !resp.Succeeded:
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
