package keysync

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// These limits fit etcd's defaults. write splits a batch that a cluster refuses.
const (
	batchOpsMax     = 128
	witnessedOpsMax = batchOpsMax - 1 // leaves room for the comparison of a witness
	batchBytesMax   = 512 << 10
)

var errConflict = errors.New(concurrentWrite)

func (u *Undo) writeAll(ctx context.Context) error {
	if _, err := u.changes.Seek(0, io.SeekStart); err != nil {
		return err
	}
	decoder := gob.NewDecoder(u.changes)
	var batch []change
	for total := 0; ; {
		var c change
		if err := decoder.Decode(&c); errors.Is(err, io.EOF) {
			return u.write(ctx, batch)
		} else if err != nil {
			return err
		}
		size := c.size()
		if len(batch) >= u.batchOps || total+size > batchBytesMax {
			if err := u.write(ctx, batch); err != nil {
				return err
			}
			batch, total = nil, 0
		}
		batch, total = append(batch, c), total+size
	}
}

// write commits a batch. It halves a refused batch until it has isolated the keys that cause the refusal.
func (u *Undo) write(ctx context.Context, batch []change) error {
	if len(batch) == 0 {
		return nil
	}
	err := u.commit(ctx, batch)
	half, leaseGone := len(batch)/2, errors.Is(err, rpctypes.ErrLeaseNotFound)
	// A put with a lease needs the permission to write every key of that lease, also those outside the prefix.
	leaseDenied := errors.Is(err, rpctypes.ErrPermissionDenied) && slices.ContainsFunc(batch, func(c change) bool { return c.Lease != 0 })
	switch {
	case err == nil:
		return nil
	case errors.Is(err, rpctypes.ErrTooManyOps) && half > 0:
		u.batchOps = min(u.batchOps, half)
	case !leaseGone && !leaseDenied && !isTooLarge(err) && !errors.Is(err, errConflict):
		return fmt.Errorf("write the batch that begins at %q: %w", batch[0].Key, err)
	case half > 0:
	case leaseGone:
		batch[0].Action = skip
		return u.list(batch[0])
	case leaseDenied:
		return u.fail(batch[0].Key, fmt.Sprintf("permission denied; the user must be able to write every key of lease %x", batch[0].Lease))
	case isTooLarge(err):
		return u.fail(batch[0].Key, tooLarge)
	default:
		return u.fail(batch[0].Key, concurrentWrite)
	}
	if err := u.write(ctx, batch[:half]); err != nil {
		return err
	}
	return u.write(ctx, batch[half:])
}

// commit sends a batch as one transaction, and records its revisions, so that the watch does not report them as conflicts.
func (u *Undo) commit(ctx context.Context, batch []change) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.failed) >= failedKeysMax {
		return errTooManyFailures
	}
	if slices.ContainsFunc(batch, func(c change) bool { return u.failed[c.Key] != "" }) {
		return errConflict
	}
	result, err := u.committer.commit(ctx, batch)
	if result.fenced != 0 {
		u.own[result.fenced] = true
	}
	switch {
	case err != nil:
		return err
	case result.revision != 0:
		u.own[result.revision] = true
		u.written = result.revision
		return nil
	case result.unanswered:
		return u.confirm(ctx, batch)
	}
	return errConflict
}

// confirm returns errConflict unless the keys show that an attempt whose response was lost has applied the batch.
func (u *Undo) confirm(ctx context.Context, batch []change) error {
	var revision int64
	for _, c := range batch {
		resp, err := retry(ctx, func(ctx context.Context) (*clientv3.GetResponse, error) { return u.client.Get(ctx, c.Key) })
		if err != nil {
			return err
		}
		if (c.Action == remove) != (len(resp.Kvs) == 0) {
			return errConflict
		}
		for _, kv := range resp.Kvs {
			if !c.matches(kv) || revision != 0 && revision != kv.ModRevision {
				return errConflict
			}
			revision = kv.ModRevision
		}
	}
	if revision == 0 {
		u.lostDeletes[batch[0].Key] = true
	} else {
		u.own[revision], u.written = true, revision
	}
	return nil
}
