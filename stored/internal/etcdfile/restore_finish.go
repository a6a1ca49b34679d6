package etcdfile

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"

	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// digestBytes is the length of Result.Digest before it is encoded.
const digestBytes = 16

// FinishOptions determine the final state.
type FinishOptions struct {
	// Epoch is the epoch of the new log.
	Epoch uint64
	// Bump is added to the revision, and all earlier revisions are compacted. A client of the old
	// cluster then learns that it has missed changes, and never sees a revision twice.
	Bump int64
	// Shared makes the state independent of the snapshot. Compact is then the compact revision.
	Shared  bool
	Compact int64
	// SnapshotOnly states that nothing was added to the snapshot. The store then gets the same hash as in release
	// 0.1.0, so that members can restore with different releases. A key whose lease is missing does not expire.
	SnapshotOnly bool
}

// Result describes a finished store.
type Result struct {
	Revision, Keys, Leases int64
	// Digest is equal for stores that can form one cluster, and starts with the store's chained hash. It covers the
	// revision, the compact revision, the leases, the users and roles, and each key with its mod revision and size.
	// Without Shared, it also covers the snapshot and all events.
	Digest string
}

// SeedID identifies the restored data. It is never 0. Members may be restored by different releases, so the formula must
// not change.
func (r Result) SeedID() uint64 {
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %s", r.Revision, r.Digest))
	return max(binary.BigEndian.Uint64(sum[:]), 1)
}

// ReplaceAuth replaces the users, the roles and the authentication settings with those of a snapshot.
func (r *Restorer) ReplaceAuth(f *File) error {
	if r.err != nil {
		return r.err
	}
	s, err := f.AuthState()
	if err == nil {
		r.auth = s
	}
	return err
}

// CheckFinish returns an error if Finish would refuse the options.
func (r *Restorer) CheckFinish(o FinishOptions) error {
	switch {
	case r.err != nil || !o.Shared:
		return r.err
	case o.Compact > r.revision:
		return fmt.Errorf("the compact revision %d is above the imported revision %d", o.Compact, r.revision)
	case max(o.Compact, 0) < r.compact:
		return fmt.Errorf("the compact revision %d is below the snapshot's compact revision %d", o.Compact, r.compact)
	}
	return nil
}

// Finish writes the remaining rows and makes a checkpoint. The Restorer is unusable afterwards,
// unless CheckFinish refuses the options.
func (r *Restorer) Finish(o FinishOptions) (Result, error) {
	if err := r.CheckFinish(o); err != nil {
		return Result{}, err
	}
	if err := r.Prepare(); err != nil {
		return Result{}, err
	}
	r.err = errFinished
	return r.finish(o)
}

func (r *Restorer) finish(o FinishOptions) (result Result, err error) {
	m := r.meta(o)
	if o.Bump > 0 {
		if err := r.begin(m.Revision); err != nil {
			return result, err
		}
	}
	r.leases.settle(r.live.attached, o)
	if o.Shared && r.auth != nil && len(r.auth.Users)+len(r.auth.Roles) == 0 {
		r.auth = nil // only the auth revision remains, which depends on the snapshot
	}
	if o.Shared && r.auth != nil {
		r.auth.Secret = nil // the placeholder depends on the snapshot
	}

	digest := sha256.New()
	digest.Write(binary.BigEndian.AppendUint64(m.Encode(), r.live.sum))
	if !o.Shared {
		digest.Write(r.source.Sum(nil))
	}
	r.settings(func(key, value []byte) {
		digest.Write(binary.BigEndian.AppendUint64(nil, uint64(len(key))<<32|uint64(len(value))))
		digest.Write(key)
		digest.Write(value)
		if err == nil {
			err = r.write(key, value)
		}
	})
	sum := digest.Sum(nil)
	if o.SnapshotOnly {
		sum = r.snapshotSum
	}
	m.Hash = binary.BigEndian.Uint64(sum)
	last := row.History{Hash: m.Hash, Live: m.LiveBytes, Written: m.Written}
	if o.SnapshotOnly && o.Bump == 0 {
		last.Hash = 0
	}

	if err == nil {
		err = r.writeHistory(last)
	}
	result = Result{Revision: m.Revision, Keys: m.Keys, Leases: int64(len(r.leases.granted)), Digest: hex.EncodeToString(sum[:digestBytes])}
	epoch := logid.Epoch(o.Epoch)
	if err == nil {
		origin := row.Origin{Origin: logid.Origin{Epoch: epoch, Seed: result.SeedID()}, Written: epoch}
		err = r.write(row.OriginKey(), origin.Encode())
	}
	if err == nil {
		err = r.write(row.MetaKey(), m.Encode())
	}
	if err == nil {
		err = r.rows.Finish(engine.Position{Log: logid.ID{Epoch: epoch}, Stamp: engine.Stamp(m.Revision)})
	}
	return result, err
}

// meta returns the meta row without its hash. The chained hash covers the whole row, so with Shared
// no field may depend on the snapshot.
func (r *Restorer) meta(o FinishOptions) row.Meta {
	m := row.Meta{Revision: r.revision + o.Bump, Compact: r.compact, Keys: r.live.keys, LiveBytes: r.live.bytes, Written: r.written}
	m.CompactStamp = uint64(m.Revision)
	if o.Shared {
		// Snapshots hold different amounts of old versions, so the quota ignores the imported history.
		m.Compact, m.Written = -1, m.LiveBytes
		if o.Compact > 0 {
			m.Compact = o.Compact
		}
	}
	if o.Bump > 0 {
		m.Compact = m.Revision
	}
	return m
}

// settings calls each with the rows of the leases and of authentication, in a fixed order.
func (r *Restorer) settings(each func(key, value []byte)) {
	for _, id := range r.Leases() {
		lease := r.leases.granted[id]
		each(row.LeaseKey(id), lease.Encode())
	}
	if r.auth != nil {
		authRows(r.auth, each)
	}
}
