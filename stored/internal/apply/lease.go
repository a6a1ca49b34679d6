package apply

import (
	"bytes"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/services/kv"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

const (
	// leaseTTLMax is etcd's, in seconds.
	leaseTTLMax = 9_000_000_000
	// expireBytesMax is about how much one revision deletes of leases that end
	// together: watchers are told what was there before, in one response. It is part
	// of the function from log to state.
	expireBytesMax = 1 << 20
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
	m.setLease(id, row.Lease{GrantIndex: uint64(m.pos.Log.Index), GrantStamp: uint64(m.pos.Stamp), TTL: ttl}, storepb.LeaseChange_GRANTED)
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
func (m *Machine) revoke(id int64, l row.Lease) error {
	keys, err := m.attachedKeys(nil, id)
	if err != nil {
		return err
	}
	m.deleteAll(keys)
	m.end(id, l)
	return nil
}

// deleteAll deletes the keys of leases that end, in one revision.
func (m *Machine) deleteAll(keys []keyspace.Item) {
	m.write.begin(false)
	m.write.leasesEnd = true
	for _, it := range keys {
		m.write.delete(it, m.meta.Revision+1)
	}
	m.commit()
}

// end ends a lease without keys.
func (m *Machine) end(id int64, l row.Lease) {
	m.row(row.LeaseKey(id), nil)
	m.unlist(id)
	m.knownLease(id, leaseRecord{gone: true, changed: m.pos.Stamp})
	m.open.revoked = append(m.open.revoked, id)
	m.leaseChanged(storepb.LeaseChange_REVOKED, id, l)
}

func (m *Machine) applyExpire(body []byte) (result, error) {
	var req logpb.LeaseExpire
	if err := proto.Unmarshal(body, &req); err != nil {
		return refused(errMalformedBody)
	}
	if req.Claim != m.meta.Claim {
		return refused(errs.ErrStaleClaim)
	}
	// Leases that end together share revisions: each costs rows and news of its own.
	keys := m.expired[:0]
	size := 0
	for _, fence := range req.Leases {
		l, ok, err := m.fenced(fence)
		if err != nil {
			return result{}, err
		}
		if !ok {
			continue
		}
		if size >= expireBytesMax {
			m.deleteInOrder(keys)
			m.pos.Stamp++ // the next revision has a stamp of its own
			keys, size = keys[:0], 0
		}
		from := len(keys)
		if keys, err = m.attachedKeys(keys, fence.Id); err != nil {
			return result{}, err
		}
		for i := from; i < len(keys); i++ {
			size += kv.Size(&keys[i])
		}
		m.end(fence.Id, l)
	}
	m.deleteInOrder(keys)
	if cap(keys) <= spareRowsMax {
		m.expired = keys
	}
	return result{}, nil
}

// deleteInOrder deletes the keys of several leases, and lets go of their values.
func (m *Machine) deleteInOrder(keys []keyspace.Item) {
	slices.SortFunc(keys, func(a, b keyspace.Item) int { return bytes.Compare(a.Key, b.Key) })
	m.deleteAll(keys)
	clear(keys)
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
		l, ok, err := m.fenced(r.GetLease())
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
func (m *Machine) fenced(f *logpb.LeaseFence) (row.Lease, bool, error) {
	l, ok, err := m.lookupLease(f.GetId())
	return l, ok && l.GrantIndex == f.GetGrantIndex(), err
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

func (m *Machine) setLease(id int64, l row.Lease, op storepb.LeaseChange_Op) {
	known := leaseRecord{few: true}
	if op != storepb.LeaseChange_GRANTED {
		known = m.leases[id]
	}
	known.Lease, known.changed = l, m.pos.Stamp
	m.knownLease(id, known)
	m.row(row.LeaseKey(id), l.Encode())
	m.leaseChanged(op, id, l)
}

func (m *Machine) leaseChanged(op storepb.LeaseChange_Op, id int64, l row.Lease) {
	m.effects.Leases = append(m.effects.Leases, &storepb.LeaseChange{
		Op: op, Id: id, GrantIndex: l.GrantIndex, Ttl: l.TTL, Remaining: l.Remaining,
	})
}
