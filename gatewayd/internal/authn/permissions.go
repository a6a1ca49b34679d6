package authn

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/store"
)

// This file has the checks of key permissions that no store makes: for watches, cached reads and leases.

// Watch returns an error unless the caller may watch a range. It records the user of the stream's token for Watcher.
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
	if in, ok := ctx.Value(streamKey{}).(*stream); ok {
		in.user.Store(&caller.User)
	}
	return s.Read(caller, key, end)
}

// Watcher returns the caller of a stream that Watch has admitted. Its token may have expired or have been revoked since,
// because only the loss of a permission ends a watcher. A stream that was admitted without auth is anonymous, unless its
// certificate names a user.
func (g *Guard) Watcher(ctx context.Context) auth.Caller {
	caller := auth.Caller{Revision: auth.AnyRevision}
	in, hasToken := ctx.Value(streamKey{}).(*stream)
	switch {
	case hasToken && in.user.Load() != nil:
		caller.User = *in.user.Load()
	case !hasToken && g.CertNames:
		caller.User = commonName(ctx)
	}
	return caller
}

// Recheck returns an error unless the caller of a stream that Watch has admitted may still watch a range.
func (g *Guard) Recheck(ctx context.Context, key, end []byte) error {
	return g.state.Load().Read(g.Watcher(ctx), key, end)
}

// Rules returns the copy of the users and roles, or nil before it is loaded. Each change returns another pointer.
func (g *Guard) Rules() *auth.State { return g.state.Load() }

// RulesChanged is signaled after each change of the copy. It is for one receiver.
func (g *Guard) RulesChanged() <-chan struct{} { return g.changed }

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
