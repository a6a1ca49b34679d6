package backup

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// A lease with shortTTL expires during a test. Other leases have at least longTTL. Both are in seconds.
	shortTTL = 2
	longTTL  = 3600

	largeValueBytesMax = 400 << 10 // three such values fit in one request
	txnPutsMax         = 3
)

// keys is sorted, and small so that histories overwrite, delete and create the same keys many times.
var keys = func() []string {
	all := []string{"\x00", "\x00\x00", "\x00\xff", "a\x00b", "a\nb", "\xc3\x28", "\xff", "\xff\xff\xff"}
	for i := range 24 {
		all = append(all, fmt.Sprintf("/registry/%02d", i))
	}
	slices.Sort(all)
	return all
}()

func (f *fixture) randomValue() string {
	size := f.random.IntN(300)
	switch n := f.random.IntN(50); {
	case n < 5:
		size = 0
	case n == 5:
		size = f.random.IntN(largeValueBytesMax)
	}
	value := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(f.random.Uint32()), byte(f.random.Uint32())}).Read(value) // it never fails
	return string(value)
}

func (f *fixture) randomKey() string { return keys[f.random.IntN(len(keys))] }

func (f *fixture) randomPut(key string) clientv3.Op {
	id := clientv3.NoLease
	if live := f.model.live; len(live) > 0 && f.random.IntN(3) == 0 {
		id = live[f.random.IntN(len(live))]
	}
	return clientv3.OpPut(key, f.randomValue(), clientv3.WithLease(id))
}

// randomBranch returns puts and a range delete. They touch different keys, as etcd requires.
func (f *fixture) randomBranch() []clientv3.Op {
	from := f.random.IntN(len(keys) - 4)
	to := from + 1 + f.random.IntN(3)
	ops := []clientv3.Op{clientv3.OpDelete(keys[from], clientv3.WithRange(keys[to]))}
	for _, i := range f.random.Perm(len(keys))[:txnPutsMax] {
		if i < from || i >= to {
			ops = append(ops, f.randomPut(keys[i]))
		}
	}
	f.random.Shuffle(len(ops), func(i, j int) { ops[i], ops[j] = ops[j], ops[i] })
	return ops
}

// grant creates a lease with two keys.
func (f *fixture) grant(ttl int64) clientv3.LeaseID {
	resp, err := f.client.Grant(f.ctx, ttl)
	f.must(err)
	f.model.leases[resp.ID] = &lease{ttl: resp.TTL}
	for range 2 {
		// On a busy machine, a short lease can expire before the put.
		_, err := f.client.Put(f.ctx, f.randomKey(), f.randomValue(), clientv3.WithLease(resp.ID))
		if !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			f.must(err)
		}
	}
	if ttl >= longTTL {
		f.model.live = append(f.model.live, resp.ID)
	}
	return resp.ID
}

func (f *fixture) compact(revision int64) {
	if revision > f.model.compactedUpTo(f.model.last) {
		f.ok(f.client.Compact(f.ctx, revision, clientv3.WithCompactPhysical()))
		f.model.compactions = append(f.model.compactions, revision)
	}
}

// write sends random requests and records the result. It returns the last revision. No compaction passes the backup.
func (f *fixture) write(requests int) int64 {
	f.t.Helper()
	for range requests {
		switch n := f.random.IntN(100); {
		case n < 45:
			f.ok(f.client.Do(f.ctx, f.randomPut(f.randomKey())))
		case n < 70:
			exists := clientv3.Compare(clientv3.Version(f.randomKey()), ">", 0)
			f.ok(f.client.Txn(f.ctx).If(exists).Then(f.randomBranch()...).Else(f.randomBranch()...).Commit())
		case n < 78:
			f.ok(f.client.Delete(f.ctx, f.randomKey()))
		case n < 81:
			f.ok(f.client.Delete(f.ctx, f.randomKey(), clientv3.WithRange(f.randomKey())))
		case n < 89:
			f.grant(longTTL + f.random.Int64N(longTTL))
		case n < 94 && len(f.model.live) > 0:
			i := f.random.IntN(len(f.model.live))
			f.ok(f.client.Revoke(f.ctx, f.model.live[i]))
			f.model.live = slices.Delete(f.model.live, i, i+1)
		case n >= 97:
			f.compact(f.stored - f.random.Int64N(3))
		}
	}
	return f.record()
}

// grantExpiring creates a lease that expires. Its key is outside keys, so that the expiry makes a revision.
func (f *fixture) grantExpiring() clientv3.LeaseID {
	id := f.grant(shortTTL)
	if _, err := f.client.Put(f.ctx, fmt.Sprint("\xff\xff\xff\xff", len(f.model.leases)), "", clientv3.WithLease(id)); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
		f.must(err)
	}
	return id
}

func (f *fixture) waitForExpiry(id clientv3.LeaseID) {
	f.waitFor("the expiry of a lease", func() bool {
		return !slices.ContainsFunc(f.model.keys[f.record()], func(v version) bool { return v.lease == id })
	})
}
