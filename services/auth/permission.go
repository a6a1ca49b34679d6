package auth

import (
	"bytes"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// span is keys from begin up to end; a nil end is open.
type span struct{ begin, end []byte }

// ranges are what a user may read and write: disjoint, in order, and merged
// where they touch, so that one of them covers whatever is covered.
type ranges struct{ read, write []span }

// Admin is etcd's check of who may manage a cluster.
func (s *State) Admin(c Caller) error {
	if !s.Enabled || c.Revision == 0 {
		return nil
	}
	if c.User == "" {
		return rpctypes.ErrGRPCUserEmpty
	}
	u := s.User(c.User)
	switch {
	case u == nil:
		return rpctypes.ErrGRPCUserNotFound
	case !u.Role(Root):
		return rpctypes.ErrGRPCPermissionDenied
	}
	return nil
}

// Read checks that the caller may read a range, as requests name it.
func (s *State) Read(c Caller, key, end []byte) error { return s.check(c, key, end, false) }

// Write checks that the caller may change a range.
func (s *State) Write(c Caller, key, end []byte) error { return s.check(c, key, end, true) }

func (s *State) check(c Caller, key, end []byte, write bool) error {
	if !s.Enabled || c.Revision == 0 {
		return nil
	}
	if c.User == "" {
		return rpctypes.ErrGRPCUserEmpty
	}
	if c.Revision < s.Revision {
		return rpctypes.ErrGRPCAuthOldRevision
	}
	u := s.User(c.User)
	if u == nil {
		return rpctypes.ErrGRPCPermissionDenied
	}
	if u.Role(Root) {
		return nil
	}
	granted := s.rangesOf(u)
	spans := granted.read
	if write {
		spans = granted.write
	}
	if !covered(spans, spanOf(key, end)) {
		return rpctypes.ErrGRPCPermissionDenied
	}
	return nil
}

// spanOf reads a range as requests and permissions have it.
func spanOf(key, end []byte) span {
	switch {
	case len(end) == 0:
		return span{key, append(bytes.Clone(key), 0)}
	case len(end) == 1 && end[0] == 0:
		return span{key, nil}
	}
	return span{key, end}
}

func covered(spans []span, asked span) bool {
	i, _ := slices.BinarySearchFunc(spans, asked.begin, func(s span, key []byte) int {
		if bytes.Compare(s.begin, key) <= 0 {
			return -1
		}
		return 1
	})
	if i == 0 {
		return false
	}
	s := spans[i-1] // the last that does not begin after it
	if s.end == nil {
		return true
	}
	return bytes.Compare(asked.begin, s.end) < 0 && asked.end != nil && bytes.Compare(asked.end, s.end) <= 0
}

func (s *State) rangesOf(u *User) *ranges {
	if r, ok := s.permissions.Load(string(u.Name)); ok {
		return r.(*ranges)
	}
	r := &ranges{}
	for _, name := range u.Roles {
		for _, p := range s.Role(name).GetKeyPermission() {
			granted, both := spanOf(p.Key, p.RangeEnd), p.PermType == authpb.Permission_READWRITE
			if both || p.PermType == authpb.Permission_READ {
				r.read = append(r.read, granted)
			}
			if both || p.PermType == authpb.Permission_WRITE {
				r.write = append(r.write, granted)
			}
		}
	}
	r.read, r.write = merge(r.read), merge(r.write)
	s.permissions.Store(string(u.Name), r)
	return r
}

func merge(spans []span) []span {
	slices.SortFunc(spans, func(a, b span) int { return bytes.Compare(a.begin, b.begin) })
	merged := spans[:0]
	for _, s := range spans {
		if n := len(merged); n > 0 && (merged[n-1].end == nil || bytes.Compare(s.begin, merged[n-1].end) <= 0) {
			if last := &merged[n-1]; last.end != nil && (s.end == nil || bytes.Compare(s.end, last.end) > 0) {
				last.end = s.end
			}
			continue
		}
		merged = append(merged, s)
	}
	return merged
}

// Lease tells whether a caller may write all keys that are attached to a lease.
type Lease func(id int64) error

// Put checks a put.
func (s *State) Put(c Caller, r *etcdserverpb.PutRequest, lease Lease) error {
	return s.PutKey(c, r.Key, r.PrevKv, r.Lease, lease)
}

// PutKey is Put of what matters. Who attaches a key to a lease ends up being
// able to delete what else is attached.
func (s *State) PutKey(c Caller, key []byte, prevKV bool, id int64, lease Lease) error {
	if !s.Enabled || c.Revision == 0 {
		return nil
	}
	if err := s.Write(c, key, nil); err != nil {
		return err
	}
	if id != 0 {
		if err := lease(id); err != nil {
			return err
		}
	}
	if prevKV {
		return s.Read(c, key, nil)
	}
	return nil
}

// Delete checks a delete.
func (s *State) Delete(c Caller, r *etcdserverpb.DeleteRangeRequest) error {
	if err := s.Write(c, r.Key, r.RangeEnd); err != nil {
		return err
	}
	if r.PrevKv {
		return s.Read(c, r.Key, r.RangeEnd)
	}
	return nil
}

// Txn checks everything that a transaction might do: compares, and both branches,
// with all that is nested in them.
func (s *State) Txn(c Caller, r *etcdserverpb.TxnRequest, lease Lease) error {
	if !s.Enabled || c.Revision == 0 {
		return nil
	}
	for _, compare := range r.Compare {
		if err := s.Read(c, compare.Key, compare.RangeEnd); err != nil {
			return err
		}
	}
	for _, op := range slices.Concat(r.Success, r.Failure) {
		var err error
		switch o := op.GetRequest().(type) {
		case *etcdserverpb.RequestOp_RequestRange:
			err = s.Read(c, o.RequestRange.GetKey(), o.RequestRange.GetRangeEnd())
		case *etcdserverpb.RequestOp_RequestPut:
			err = s.Put(c, o.RequestPut, lease)
		case *etcdserverpb.RequestOp_RequestDeleteRange:
			err = s.Delete(c, o.RequestDeleteRange)
		case *etcdserverpb.RequestOp_RequestTxn:
			err = s.Txn(c, o.RequestTxn, lease)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
