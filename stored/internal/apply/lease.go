package apply

import (
	"bytes"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

const (
	// leaseTTLMax is etcd's, in seconds.
	leaseTTLMax = 9_000_000_000
	// expireBytesMax is about how much one revision deletes of leases that end
	// together: watchers are told what was there before, in one response. It is part
	// of the function from log to state.
	expireBytesMax = 1 << 20
	// changesAtOnce is how many changes of leases share an allocation.
	changesAtOnce = 128
)

func (m *Machine) applyGrant(body []byte) (result, error) {
	var req etcdserverpb.LeaseGrantRequest
	if err := proto.Unmarshal(body, &req); err != nil {
		return refused(errMalformedBody)
	}
	if req.ID == 0 {
		return refused(rpctypes.ErrGRPCLeaseNotFound)
	}
	if req.TTL > leaseTTLMax {
		return refused(rpctypes.ErrGRPCLeaseTTLTooLarge)
	}
	_, exists, err := m.lookupLease(req.ID)
	if err != nil {
		return result{}, err
	}
	if exists {
		return refused(rpctypes.ErrGRPCLeaseExist)
	}
	m.grant(req.ID, req.TTL)
	response := kv.AppendInt(nil, fieldGrantID, req.ID)
	return result{body: kv.AppendInt(response, fieldGrantTTL, req.TTL)}, nil
}

// grant begins a lease that does not exist.
func (m *Machine) grant(id, ttl int64) {
	l := row.Lease{GrantIndex: uint64(m.pos.Log.Index), GrantStamp: uint64(m.pos.Stamp), TTL: ttl}
	m.setLease(id, leaseRecord{Lease: l, few: true}, storepb.LeaseChange_GRANTED)
}

func (m *Machine) applyRevoke(body []byte) (result, error) {
	var req etcdserverpb.LeaseRevokeRequest
	if err := proto.Unmarshal(body, &req); err != nil {
		return refused(errMalformedBody)
	}
	l, exists, err := m.lookupLease(req.ID)
	if err != nil {
		return result{}, err
	}
	if !exists {
		return refused(rpctypes.ErrGRPCLeaseNotFound)
	}
	return result{}, m.revoke(req.ID, l)
}

// revoke ends a lease and deletes its keys, in one revision.
func (m *Machine) revoke(id int64, l leaseRecord) error {
	m.write.begin()
	if _, err := m.gatherWalk(m.attached(id, &l), false); err != nil {
		return err
	}
	m.commit()
	m.end(id, l.Lease)
	return nil
}

// expiry collects the keys of the leases that expire in one revision.
type expiry struct {
	keys []keyspace.Item
	// bytes is the encoded size of the keys, as far as it is needed for a comparison with expireBytesMax.
	bytes int
	// last walks the keys of the last lease if that lease completes the revision. They are not in keys.
	last walk
}

// add adds the keys of a lease. It keeps at most expireBytesMax of keys in memory.
func (e *expiry) add(attached walk) error {
	from := len(e.keys)
	err := attached(func(it *keyspace.Item) bool {
		e.keys = append(e.keys, *it)
		e.bytes += storedSize(it)
		return e.bytes < expireBytesMax
	})
	if e.bytes >= expireBytesMax {
		clear(e.keys[from:])
		e.keys, e.last = e.keys[:from], attached
	}
	return err
}

// deleteExpired deletes the keys of an expiry in one revision and in order, and empties the expiry.
func (m *Machine) deleteExpired(e *expiry) error {
	ordered := make([]*keyspace.Item, len(e.keys)) // items are too large to be moved about
	for i := range e.keys {
		ordered[i] = &e.keys[i]
	}
	slices.SortFunc(ordered, func(a, b *keyspace.Item) int { return bytes.Compare(a.Key, b.Key) })
	m.write.begin()
	if _, err := m.gatherWalk(merged(ordered, e.last), false); err != nil {
		return err
	}
	m.commit()
	clear(e.keys)
	*e = expiry{keys: e.keys[:0]}
	return nil
}

// merged returns the walk over some ordered items and those of another walk, which may be nil.
func merged(items []*keyspace.Item, other walk) walk {
	return func(each func(*keyspace.Item) bool) (err error) {
		rest, more := items, true
		if other != nil {
			err = other(func(it *keyspace.Item) bool {
				for ; more && len(rest) > 0 && bytes.Compare(rest[0].Key, it.Key) < 0; rest = rest[1:] {
					more = each(rest[0])
				}
				more = more && each(it)
				return more
			})
		}
		for ; err == nil && more && len(rest) > 0; rest = rest[1:] {
			more = each(rest[0])
		}
		return err
	}
}

// end ends a lease without keys.
func (m *Machine) end(id int64, l row.Lease) {
	m.row(row.LeaseKey(id), nil)
	m.unlist(id)
	delete(m.leases, id)
	m.leaseChanged(storepb.LeaseChange_REVOKED, id, l)
}

// applyExpireV2 ends leases, and deletes the keys of each lease in a separate revision, as etcd does.
func (m *Machine) applyExpireV2(body []byte) (result, error) {
	req := &m.expire
	err := req.decode(body)
	if err != nil {
		return refused(errMalformedBody)
	}
	if req.claim != m.meta.Claim {
		return refused(errs.ErrStaleClaim)
	}
	revision := m.meta.Revision
	for _, fence := range req.fences {
		l, ok, err := m.fenced(fence)
		if err != nil {
			return result{}, err
		}
		if !ok {
			continue
		}
		if m.meta.Revision > revision { // each revision has its own stamp
			revision = m.meta.Revision
			m.pos.Stamp++
		}
		err = m.revoke(fence.id, l)
		if err != nil {
			return result{}, err
		}
	}
	return result{}, nil
}

// applyExpire ends leases, and deletes their keys in shared revisions. A lessor names several leases in this kind of
// command only while a member lacks protocol 3.
func (m *Machine) applyExpire(body []byte) (result, error) {
	req := &m.expire
	if err := req.decode(body); err != nil {
		return refused(errMalformedBody)
	}
	if req.claim != m.meta.Claim {
		return refused(errs.ErrStaleClaim)
	}
	e := expiry{keys: m.expired[:0]}
	for _, fence := range req.fences {
		l, ok, err := m.fenced(fence)
		if err != nil {
			return result{}, err
		}
		if !ok {
			continue
		}
		if e.bytes >= expireBytesMax {
			if err := m.deleteExpired(&e); err != nil {
				return result{}, err
			}
			m.pos.Stamp++ // the next revision has a stamp of its own
		}
		if err := e.add(m.attached(fence.id, &l)); err != nil {
			return result{}, err
		}
		m.end(fence.id, l.Lease)
	}
	err := m.deleteExpired(&e)
	if cap(e.keys) <= scratchMax {
		m.expired = e.keys
	}
	return result{}, err
}

func (m *Machine) applyCheckpoint(body []byte) (result, error) {
	var req logpb.LeaseCheckpoint
	if err := proto.Unmarshal(body, &req); err != nil {
		return refused(errMalformedBody)
	}
	if req.Claim != m.meta.Claim {
		return refused(errs.ErrStaleClaim)
	}
	seen := make(map[int64]bool, len(req.Leases))
	for _, r := range req.Leases {
		l, ok, err := m.fenced(fence{r.GetLease().GetId(), r.GetLease().GetGrantIndex()})
		if err != nil {
			return result{}, err
		}
		if !ok || seen[r.GetLease().GetId()] {
			continue
		}
		seen[r.GetLease().GetId()] = true
		l.Remaining = max(0, r.Seconds)
		m.setLease(r.Lease.Id, l, storepb.LeaseChange_CHECKPOINTED)
	}
	return result{}, nil
}

// fenced returns the lease that a fence names, if it is still that one.
func (m *Machine) fenced(f fence) (leaseRecord, bool, error) {
	l, ok, err := m.lookupLease(f.id)
	return l, ok && l.GrantIndex == f.grantIndex, err
}

func (m *Machine) applyClaim(body []byte) (result, error) {
	var req logpb.LessorClaim
	if err := proto.Unmarshal(body, &req); err != nil {
		return refused(errMalformedBody)
	}
	if req.Expected != m.meta.Claim {
		return refused(errs.ErrStaleClaim)
	}
	m.meta.Claim, m.meta.ClaimMember = uint64(m.pos.Log.Index), req.Member
	m.effects.Claimed = true
	return result{}, nil
}

func (m *Machine) setLease(id int64, l leaseRecord, op storepb.LeaseChange_Op) {
	m.knownLease(id, l)
	m.row(row.LeaseKey(id), l.Encode())
	m.leaseChanged(op, id, l.Lease)
}

func (m *Machine) leaseChanged(op storepb.LeaseChange_Op, id int64, l row.Lease) {
	if len(m.changes) == 0 {
		m.changes = make([]storepb.LeaseChange, changesAtOnce)
	}
	c := &m.changes[0]
	c.Op, c.Id, c.GrantIndex, c.Ttl, c.Remaining = op, id, l.GrantIndex, l.TTL, l.Remaining
	m.effects.Leases, m.changes = append(m.effects.Leases, c), m.changes[1:]
}
