package etcdfile

import (
	"cmp"
	"maps"
	"slices"

	"github.com/quartet-kv/quartet/stored/internal/row"
)

const (
	// FallbackTTL is the TTL in seconds of a lease whose real TTL is unknown.
	FallbackTTL = 60
	// revokedMax is the number of revoked leases in each of the two generations that are remembered.
	revokedMax = 1 << 16
)

// leases are kept in memory until Finish.
type leases struct {
	granted map[int64]row.Lease
	// revoked and revokedEarlier hold the TTLs of the latest revoked leases, because an import may
	// end before the revision that deletes their keys.
	revoked, revokedEarlier map[int64]int64
}

// Grant adds a lease, or restarts it with a new TTL in seconds. A TTL below 1 is unknown: a granted lease keeps its TTL,
// and a new lease gets FallbackTTL.
func (r *Restorer) Grant(id, ttl int64) {
	if id != 0 {
		r.leases.granted[id] = row.Lease{TTL: cmp.Or(max(ttl, 0), r.leases.granted[id].TTL, FallbackTTL)}
	}
}

// Revoke removes a lease, but not its keys. Finish grants every lease that still has keys, so that those keys expire.
// With FinishOptions.Shared it grants no lease, and such keys do not expire.
func (r *Restorer) Revoke(id int64) {
	l := &r.leases
	lease, ok := l.granted[id]
	if !ok {
		return
	}
	if l.revoked == nil || len(l.revoked) >= revokedMax {
		l.revoked, l.revokedEarlier = make(map[int64]int64), l.revoked
	}
	l.revoked[id] = lease.TTL
	delete(l.granted, id)
}

// Leases returns the IDs of the granted leases in ascending order.
func (r *Restorer) Leases() []int64 { return slices.Sorted(maps.Keys(r.leases.granted)) }

// settle grants the missing leases of the attached keys, so that those keys expire. With Shared or SnapshotOnly,
// the leases are exactly those of the source, where a key whose lease is missing does not expire either.
func (l *leases) settle(attached map[int64]int64, o FinishOptions) {
	if o.Shared { // the remaining TTLs depend on the snapshot
		for id, lease := range l.granted {
			l.granted[id] = row.Lease{TTL: lease.TTL}
		}
		return
	}
	for id := range attached {
		if _, ok := l.granted[id]; !ok && !o.SnapshotOnly {
			l.granted[id] = row.Lease{TTL: cmp.Or(l.revoked[id], l.revokedEarlier[id], FallbackTTL)}
		}
	}
}
