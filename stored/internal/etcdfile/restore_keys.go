package etcdfile

import (
	"errors"
	"fmt"

	"github.com/cespare/xxhash/v2"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// leasedRevisionBits is the size of liveKeys.leased.
const leasedRevisionBits = 1 << 23

// liveKeys summarizes the keys that exist at the current revision. Keeping the summary current costs
// one read for each change, so a Restorer starts to do that only at Prepare.
type liveKeys struct {
	prepared    bool
	keys, bytes int64
	sum         uint64          // of a hash over each key, its mod revision and its size
	attached    map[int64]int64 // the number of keys of each lease that has keys

	// leased has a bit for each revision that put a key with a lease. Revisions share bits, so a set
	// bit may be wrong. Prepare does not read the values of the other revisions.
	leased [leasedRevisionBits / 8]byte
}

func (l *liveKeys) markLeased(revision engine.Stamp) {
	l.leased[revision%leasedRevisionBits/8] |= 1 << (revision % 8)
}

func (l *liveKeys) mayBeLeased(revision engine.Stamp) bool {
	return l.leased[revision%leasedRevisionBits/8]&(1<<(revision%8)) != 0
}

// count adds a version to the summary if n is 1, and removes it if n is -1.
func (l *liveKeys) count(n int64, key []byte, revision engine.Stamp, size int, lease int64) {
	l.keys += n
	l.bytes += n * int64(size)
	l.sum += uint64(n) * (xxhash.Sum64(key) | 1) * (uint64(revision)<<25 ^ uint64(size))
	if lease == 0 {
		return
	}
	if l.attached[lease] += n; l.attached[lease] == 0 {
		delete(l.attached, lease)
	}
}

// track updates the summary and the attachments for a change that is about to be written.
func (r *Restorer) track(c *change) error {
	now := engine.Stamp(r.revision)
	if !r.live.prepared {
		if c.lease != 0 {
			r.live.markLeased(now)
		}
		return nil
	}
	var oldLease int64
	old, stamp, err := r.rows.Get(c.key, now)
	if err == nil {
		if oldLease, err = leaseOf(c.key, old); err == nil {
			r.live.count(-1, c.key, stamp, len(old), oldLease)
		}
	}
	if err != nil && !errors.Is(err, engine.ErrNotFound) {
		return err
	}
	if len(c.value) > 0 {
		r.live.count(1, c.key, now, len(c.value), c.lease)
	}
	if oldLease == c.lease {
		return nil
	}
	return errors.Join(r.attach(oldLease, c.key, nil), r.attach(c.lease, c.key, row.Present()))
}

// attach writes the attachment of a key row, unless the lease is 0. An empty value detaches the key.
func (r *Restorer) attach(lease int64, key, value []byte) error {
	if lease == 0 {
		return nil
	}
	return r.write(row.AttachmentKey(lease, key[1:]), value)
}

func leaseOf(key, value []byte) (int64, error) {
	item, err := parseRow(key, value)
	return item.GetLease(), err
}

func parseRow(key, value []byte) (*mvccpb.KeyValue, error) {
	item, err := kv.Parse(value)
	if err != nil {
		return nil, fmt.Errorf("%w: key row %.80q: %w", engine.ErrCorrupt, key, err)
	}
	return &mvccpb.KeyValue{Key: item.Key, Value: item.Value, CreateRevision: item.Create, ModRevision: item.Mod, Version: item.Version, Lease: item.Lease}, nil
}

// Prepare counts the keys and attaches them to their leases. This is the part of Finish that grows with the number
// of keys. Apply is slower afterwards, because it reads the previous version of each key. Later calls do nothing.
func (r *Restorer) Prepare() error {
	if r.err == nil && !r.live.prepared {
		r.err = r.prepare()
	}
	return r.err
}

func (r *Restorer) prepare() error {
	r.report.Report("counting the keys", 0, 0)
	if err := r.rows.Flush(); err != nil {
		return err
	}
	r.live.prepared, r.live.attached = true, make(map[int64]int64)
	err := r.rows.Survey(r.keyRows(), r.live.mayBeLeased, func(k engine.Row, size int) (err error) {
		var lease int64
		if k.Value != nil {
			if lease, err = leaseOf(k.Key, k.Value); err != nil {
				return err
			}
		}
		r.live.count(1, k.Key, k.Stamp, size, lease)
		return r.attach(lease, k.Key, row.Present())
	})
	if err != nil {
		return err
	}
	return r.rows.Flush()
}

func (r *Restorer) keyRows() engine.IterOptions {
	return engine.IterOptions{Lower: []byte{row.PrefixKey}, Upper: []byte{row.PrefixKey + 1}, At: engine.Stamp(r.revision)}
}

// Get returns the current version of a key, or nil if the key does not exist.
func (r *Restorer) Get(key []byte) (*mvccpb.KeyValue, error) {
	if r.err != nil {
		return nil, r.err
	}
	key = row.Key(key)
	value, _, err := r.rows.Get(key, engine.Stamp(r.revision))
	if errors.Is(err, engine.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return parseRow(key, value)
}

// Each calls f with the current version of every key, in key order, until f returns an error. f may keep its argument,
// but must not change it.
func (r *Restorer) Each(f func(*mvccpb.KeyValue) error) error {
	if r.err != nil {
		return r.err
	}
	it := r.rows.Iterate(r.keyRows())
	defer it.Close()
	for it.Next() {
		k := it.Row()
		if len(k.Value) == 0 {
			continue
		}
		item, err := parseRow(k.Key, k.Value)
		if err == nil {
			err = f(item)
		}
		if err != nil {
			return err
		}
	}
	return it.Err()
}
