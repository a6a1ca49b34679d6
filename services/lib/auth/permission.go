package auth

import (
	"slices"
	"sort"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/services/lib/kv"
)

// ranges are what a user may read and write: disjoint, in order, and merged
// where they touch, so that one of them covers whatever is covered.
type ranges struct{ read, write []kv.Span }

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
	if !covered(spans, key, end) {
		return rpctypes.ErrGRPCPermissionDenied
	}
	return nil
}

// covered reports whether one of some disjoint, ordered spans contains the range of a request. It does not allocate.
func covered(spans []kv.Span, key, end []byte) bool {
	i := sort.Search(len(spans), func(i int) bool { return spans[i].Lo > string(key) })
	if i == 0 || !spans[i-1].Contains(key) {
		return false
	}
	granted := spans[i-1]
	_, hi, single := kv.Bounds(key, end)
	return single || granted.Hi == "" || (hi != nil && string(hi) <= granted.Hi)
}

func (s *State) rangesOf(u *User) *ranges {
	if r, ok := s.permissions.Load(string(u.Name)); ok {
		return r.(*ranges)
	}
	r := &ranges{}
	for _, name := range u.Roles {
		for _, p := range s.Role(name).GetKeyPermission() {
			granted, both := kv.SpanOf(p.Key, p.RangeEnd), p.PermType == authpb.Permission_READWRITE
			if both || p.PermType == authpb.Permission_READ {
				r.read = append(r.read, granted)
			}
			if both || p.PermType == authpb.Permission_WRITE {
				r.write = append(r.write, granted)
			}
		}
	}
	r.read, r.write = kv.Union(r.read), kv.Union(r.write)
	s.permissions.Store(string(u.Name), r)
	return r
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
