package keysync

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// These limits fit etcd's defaults. A batcher halves a batch that exceeds a lower limit.
const (
	batchOpsMax     = 128
	witnessedOpsMax = batchOpsMax - 1 // leaves room for the comparison of a witness
)

// errHalve is returned by batcher.react to have each half of a batch sent by itself.
var errHalve = errors.New("halve the batch")

// batcher collects changes into batches that fit into one transaction, and sends the batches in order.
type batcher struct {
	opsMax, bytesMax int
	send             func(context.Context, []*change) error
	// react receives each error of send, unless the batch exceeds a limit of the cluster and has several keys. It
	// returns nil to omit the batch, errHalve if the batch has several keys, or the error that ends the run.
	react func(batch []*change, err error) error

	// done counts the changes that send has accepted.
	done    int
	pending []*change
	bytes   int
}

// add appends a change to the pending batch. If the change does not fit, add first sends that batch.
func (b *batcher) add(ctx context.Context, c *change) error {
	if len(b.pending) >= b.opsMax || b.bytes+c.size() > b.bytesMax {
		err := b.flush(ctx)
		if err != nil {
			return err
		}
	}
	b.pending = append(b.pending, c)
	b.bytes += c.size()
	return nil
}

// flush sends the pending batch, if there is one.
func (b *batcher) flush(ctx context.Context) error {
	batch := b.pending
	if len(batch) == 0 {
		return nil
	}
	b.pending = nil
	b.bytes = 0
	return b.sendOrHalve(ctx, batch)
}

// sendOrHalve sends a batch. It halves a refused batch until it has isolated the keys that cause the refusal.
func (b *batcher) sendOrHalve(ctx context.Context, batch []*change) error {
	err := b.send(ctx, batch)
	half := len(batch) / 2
	switch {
	case err == nil:
		b.done += len(batch)
		return nil
	case half == 0 || !exceedsLimit(err):
		err = b.react(batch, err)
		if !errors.Is(err, errHalve) {
			return err
		}
	case errors.Is(err, rpctypes.ErrTooManyOps):
		b.opsMax = min(b.opsMax, half)
	}
	for rest := batch; len(rest) > 0; {
		n := min(len(rest), len(batch)-half, b.opsMax) // the first half may lower opsMax further
		err = b.sendOrHalve(ctx, rest[:n])
		if err != nil {
			return err
		}
		rest = rest[n:]
	}
	return nil
}

// exceedsLimit reports whether a transaction has failed because of its size or the number of its operations.
func exceedsLimit(err error) bool { return isTooLarge(err) || errors.Is(err, rpctypes.ErrTooManyOps) }
