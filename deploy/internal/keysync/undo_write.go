package keysync

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// undoBatchBytesMax limits a transaction of an undo, which need not be atomic.
const undoBatchBytesMax = 512 << 10

// writeAll writes the changes that Plan has saved.
func (u *Undo) writeAll(ctx context.Context) error {
	if _, err := u.changes.Seek(0, io.SeekStart); err != nil {
		return err
	}
	decoder := gob.NewDecoder(u.changes)
	batches := batcher{opsMax: witnessedOpsMax, bytesMax: undoBatchBytesMax, send: u.write, react: u.isolate}
	for {
		var c change
		err := decoder.Decode(&c)
		if errors.Is(err, io.EOF) {
			return batches.flush(ctx)
		}
		if err == nil {
			err = batches.add(ctx, &c)
		}
		if err != nil {
			return err
		}
	}
}

// write commits a batch, and records its revisions, so that the watch does not report them as conflicts.
func (u *Undo) write(ctx context.Context, batch []*change) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.failed) >= failedKeysMax {
		return errTooManyFailures
	}
	if slices.ContainsFunc(batch, func(c *change) bool { return u.failed[c.Key] != "" }) {
		return errConflict
	}
	result, err := u.committer.commit(ctx, batch)
	if result.fenced != 0 {
		u.own[result.fenced] = true
	}
	switch {
	case err != nil:
		return err
	case result.revision == 0:
		u.lostDeletes[batch[0].Key] = true
	default:
		u.own[result.revision] = true
		u.written = result.revision
	}
	return nil
}

// isolate implements batcher.react. The undo continues without the keys that it cannot write, and lists them.
func (u *Undo) isolate(batch []*change, err error) error {
	leaseGone := errors.Is(err, rpctypes.ErrLeaseNotFound)
	// A put with a lease needs the permission to write every key of that lease, also those outside the prefix.
	leaseDenied := errors.Is(err, rpctypes.ErrPermissionDenied) && slices.ContainsFunc(batch, func(c *change) bool { return c.Lease != 0 })
	first := batch[0]
	switch {
	case !leaseGone && !leaseDenied && !isTooLarge(err) && !errors.Is(err, errConflict):
		return fmt.Errorf("write the batch that begins at %q: %w", first.Key, err)
	case len(batch) > 1:
		return errHalve
	case leaseGone:
		first.Action = skip
		return u.list(*first)
	case leaseDenied:
		return u.fail(first.Key, fmt.Sprintf("permission denied; the user must be able to write every key of lease %x", first.Lease))
	case isTooLarge(err):
		return u.fail(first.Key, tooLarge)
	}
	return u.fail(first.Key, concurrentWrite)
}
