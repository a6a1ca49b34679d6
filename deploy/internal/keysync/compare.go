package keysync

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// ResponseBytesMax is the client's MaxCallRecvMsgSize. A larger page is requested again with fewer keys.
	ResponseBytesMax = 64 << 20
	pageBytes        = 4 << 20
	pageKeysMax      = 1024
	cachedLeasesMax  = 1 << 16
)

type action string

const (
	create action = "create"
	update action = "update"
	remove action = "delete"
	equal  action = "equal"
	skip   action = "skip" // in an undo, the earlier version's lease no longer exists; in an import, the key has a lease
)

// change holds the earlier value and lease of a key, and its revisions in the cluster, which are 0 if it is absent.
type change struct {
	Action                      action
	Key                         string
	Value                       []byte
	Lease                       int64
	ModRevision, createRevision int64
	// unanswered is true once an attempt to write the change has an unknown outcome.
	unanswered bool
}

func (c change) matches(kv *mvccpb.KeyValue) bool {
	return c.Lease == kv.Lease && bytes.Equal(c.Value, kv.Value)
}

func (c change) isWrite() bool { return c.Action != equal && c.Action != skip }

// op returns the write that makes the change.
func (c change) op() clientv3.Op {
	if c.Action == remove {
		return clientv3.OpDelete(c.Key)
	}
	return clientv3.OpPut(c.Key, string(c.Value), clientv3.WithLease(clientv3.LeaseID(c.Lease)))
}

// guard returns a comparison that holds while the key has the revision that the change has seen.
func (c change) guard() clientv3.Cmp {
	return clientv3.Compare(clientv3.ModRevision(c.Key), "=", c.ModRevision)
}

// size returns the bytes of the key and the value in a transaction that guards the key.
func (c change) size() int { return 2*len(c.Key) + len(c.Value) }

// compare calls f with every key of the prefix that is in the state or in the cluster. It reads the cluster at the
// given revision, or at the current revision if that is 0 or compacted.
func (u *Undo) compare(ctx context.Context, state State, revision int64, f func(change) error) error {
	live := cursor{client: u.client, from: u.prefix, end: clientv3.GetPrefixRangeEnd(u.prefix), revision: revision, limit: 1}
	// seek removes the cluster's keys before key, or all keys if key is nil. It returns the cluster's version of key.
	seek := func(key []byte) (*mvccpb.KeyValue, error) {
		for {
			if err := live.load(ctx); err != nil || len(live.page) == 0 || key != nil && bytes.Compare(live.page[0].Key, key) > 0 {
				return nil, err
			}
			kv := live.page[0]
			live.page = live.page[1:]
			if bytes.Equal(kv.Key, key) {
				return kv, nil
			}
			if err := f(change{Action: remove, Key: string(kv.Key), ModRevision: kv.ModRevision, createRevision: kv.CreateRevision}); err != nil {
				return nil, err
			}
		}
	}
	leases := leaseCache{}
	err := state(func(old *mvccpb.KeyValue) error {
		if ctx.Err() != nil || !bytes.HasPrefix(old.Key, []byte(u.prefix)) {
			return context.Cause(ctx)
		}
		kv, err := seek(old.Key)
		if err != nil {
			return err
		}
		c := change{Action: create, Key: string(old.Key), Value: old.Value, Lease: old.Lease}
		if kv != nil {
			c.Action, c.ModRevision, c.createRevision = update, kv.ModRevision, kv.CreateRevision
		}
		if kv != nil && c.matches(kv) {
			c.Action = equal
		} else if gone, err := leases.gone(ctx, u.client, c.Lease); err != nil {
			return err
		} else if gone {
			c.Action = skip
		}
		return f(c)
	})
	if err == nil {
		_, err = seek(nil)
	}
	return err
}

// readKeys returns the cluster's version of each key of a batch, or nil for an absent key, and the cluster's current
// revision. It reads all keys at the given revision, or at the current revision if that is 0.
func readKeys(ctx context.Context, client *clientv3.Client, batch []*change, revision int64) ([]*mvccpb.KeyValue, int64, error) {
	reads := make([]clientv3.Op, len(batch))
	for i, c := range batch {
		reads[i] = clientv3.OpGet(c.Key, clientv3.WithRev(revision))
	}
	resp, err := query(ctx, client, nil, reads)
	if err != nil {
		return nil, 0, err
	}
	versions := make([]*mvccpb.KeyValue, len(batch))
	for i := range batch {
		if kvs := resp.Responses[i].GetResponseRange().GetKvs(); len(kvs) > 0 {
			versions[i] = kvs[0]
		}
	}
	return versions, resp.Header.Revision, nil
}

type leaseCache map[int64]bool

func (l leaseCache) gone(ctx context.Context, client *clientv3.Client, id int64) (bool, error) {
	if gone, ok := l[id]; ok || id == 0 {
		return gone, nil
	}
	resp, err := retry(ctx, func(ctx context.Context) (*clientv3.LeaseTimeToLiveResponse, error) {
		return client.TimeToLive(ctx, clientv3.LeaseID(id))
	})
	if err != nil {
		return false, fmt.Errorf("look up lease %x: %w", id, err)
	}
	if len(l) >= cachedLeasesMax {
		clear(l)
	}
	l[id] = resp.TTL < 0
	return l[id], nil
}

// cursor reads a range in pages of about pageBytes.
type cursor struct {
	client          *clientv3.Client
	from, end       string
	revision, limit int64
	page            []*mvccpb.KeyValue
	done            bool
	// pinned reads all pages at the revision of the first, and fails if that revision is compacted.
	pinned bool
}

// each calls f with every remaining key.
func (c *cursor) each(ctx context.Context, f func(*mvccpb.KeyValue) error) error {
	for ; ; c.page = c.page[1:] {
		if err := c.load(ctx); err != nil || len(c.page) == 0 {
			return err
		}
		if err := f(c.page[0]); err != nil {
			return err
		}
	}
}

// load refills an empty page, which stays empty at the end of the range. After a compaction, a cursor that is not
// pinned continues at the current revision.
func (c *cursor) load(ctx context.Context) error {
	for len(c.page) == 0 && !c.done {
		resp, err := retry(ctx, func(ctx context.Context) (*clientv3.GetResponse, error) {
			return c.client.Get(ctx, c.from, clientv3.WithRange(c.end), clientv3.WithRev(c.revision), clientv3.WithLimit(c.limit))
		})
		if err == nil && c.pinned && c.revision == 0 {
			c.revision = resp.Header.Revision
		}
		switch {
		case errors.Is(err, rpctypes.ErrCompacted) && c.revision != 0 && !c.pinned:
			c.revision = 0
		case isTooLarge(err) && c.limit > 1:
			c.limit = 1
		case err != nil:
			return fmt.Errorf("read from %q: %w", c.from, err)
		case !resp.More || len(resp.Kvs) == 0:
			c.page, c.done = resp.Kvs, true
		default:
			c.page, c.from = resp.Kvs, string(resp.Kvs[len(resp.Kvs)-1].Key)+"\x00"
			size := 0
			for _, kv := range c.page {
				size += len(kv.Key) + len(kv.Value)
			}
			c.limit = max(1, min(2*c.limit, pageKeysMax, c.limit*pageBytes/int64(size)))
		}
	}
	return nil
}
