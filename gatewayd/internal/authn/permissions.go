package authn

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/auth"
	"github.com/quartet-kv/quartet/services/store"
)

// This file has the checks of key permissions that no store makes: for watches, cached reads and leases.

// Watch returns an error unless the caller may watch a range.
func (g *Guard) Watch(ctx context.Context, key, end []byte) error {
	s, err := g.confirmedOrStale(ctx, needsNothing)
	if err == nil && s.Version < g.announced.Load() {
		// The copy is known to be stale, and the change feed would deliver new events.
		s, err = g.fromStore(ctx)
	}
	if err != nil || !s.Enabled {
		return err
	}
	caller, err := g.caller(ctx, s)
	if err != nil {
		return err
	}
	return s.Read(caller, key, end)
}

// MayRead says whether the caller may read a range, as of a version of users and
// roles or a later one; known is false if the copy is older.
func (g *Guard) MayRead(ctx context.Context, version uint64, key, end []byte) (known bool, err error) {
	s := g.state.Load()
	if s == nil || s.Version < version {
		return false, nil
	}
	return true, s.Read(auth.CallerOf(ctx, auth.Anonymous), key, end)
}

// Lease says whether the caller may write, or else read, every key that is attached
// to a lease.
func (g *Guard) Lease(ctx context.Context, id int64, write bool) error {
	if write && g.Enabled() { // calls that read were confirmed when they were admitted
		g.confirmRenewal(ctx)
	}
	s, err := g.copied(ctx)
	if err != nil || !s.Enabled {
		return err
	}
	caller, err := g.caller(ctx, s)
	switch {
	case err != nil:
		return err
	case caller.User == "":
		return rpctypes.ErrGRPCUserEmpty
	case s.Admin(caller) == nil:
		return nil
	}
	keys, err := g.attached(ctx, id)
	if err != nil {
		return err
	}
	check := s.Read
	if write {
		check = s.Write
	}
	for _, key := range keys {
		err := check(caller, key, nil)
		if err != nil {
			return err
		}
	}
	return nil
}

func (g *Guard) attached(ctx context.Context, id int64) ([][]byte, error) {
	body, err := proto.Marshal(&etcdserverpb.LeaseTimeToLiveRequest{ID: id, Keys: true})
	if err != nil {
		return nil, err
	}
	limited, cancel := g.Edge.Limit(ctx)
	defer cancel()
	result, err := g.Reader.Read(limited, &storepb.ReadRequest{Kind: storepb.ReadRequest_LEASE, Body: body}, store.Floor{Revision: g.Edge.Floor.Revision()})
	if errors.Is(err, rpctypes.ErrGRPCLeaseNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, rpc.ReadError(ctx, err)
	}
	var record etcdserverpb.LeaseTimeToLiveResponse
	err = proto.Unmarshal(result.Body, &record)
	return record.Keys, err
}
