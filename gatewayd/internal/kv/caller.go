package kv

import (
	"context"
	"errors"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

// Callers authenticates callers. Each method returns a context that names the caller. authn.Guard implements it.
type Callers interface {
	// IdentifyCaller uses the gateway's confirmed copy of users and roles, and also returns that copy.
	IdentifyCaller(ctx context.Context, serializable bool) (context.Context, *auth.State, error)
	// PresumeCaller uses the copy as it is. A caller with an Epoch is refused later unless that copy is current.
	PresumeCaller(ctx context.Context) (context.Context, error)
	// ConfirmCaller uses the latest users and roles.
	ConfirmCaller(ctx context.Context) (context.Context, error)
}

// asCaller authenticates the caller and serves a write or a linearizable read that names a key. The request's own position
// in the log confirms the gateway's copy of users and roles. If that copy was outdated, the request has had no effect, and
// asCaller serves it once more.
func (s *Server) asCaller(ctx context.Context, serve func(context.Context) (*codec.Response, error)) (*codec.Response, error) {
	named, err := s.Callers.PresumeCaller(ctx)
	if err != nil {
		return nil, err
	}
	response, err := serve(named)
	if !errors.Is(err, rpctypes.ErrGRPCAuthOldRevision) || auth.CallerOf(named, auth.Anonymous).Epoch == 0 {
		return response, err
	}
	named, err = s.Callers.ConfirmCaller(ctx)
	if err != nil {
		return nil, err
	}
	return serve(named)
}

// namesKey reports whether a transaction has a compare or an operation outside its nested transactions.
func namesKey(r *etcdserverpb.TxnRequest) bool {
	onKeys := func(op *etcdserverpb.RequestOp) bool {
		return op.GetRequestRange() != nil || op.GetRequestPut() != nil || op.GetRequestDeleteRange() != nil
	}
	return len(r.Compare) > 0 || slices.ContainsFunc(r.Success, onKeys) || slices.ContainsFunc(r.Failure, onKeys)
}

// authorizeRange authenticates the caller by the confirmed copy. For a serializable range it also checks the read
// permission, because the store that serves the range may not have applied a revocation yet.
func (s *Server) authorizeRange(ctx context.Context, r *etcdserverpb.RangeRequest) (context.Context, error) {
	ctx, users, err := s.Callers.IdentifyCaller(ctx, r.Serializable)
	if err == nil && r.Serializable {
		err = users.Read(auth.CallerOf(ctx, auth.Anonymous), r.Key, r.RangeEnd)
	}
	return ctx, err
}

// authorizeTxn is authorizeRange for a transaction.
func (s *Server) authorizeTxn(ctx context.Context, r *etcdserverpb.TxnRequest, serializable bool) (context.Context, error) {
	ctx, users, err := s.Callers.IdentifyCaller(ctx, serializable)
	if err == nil && serializable {
		err = users.Txn(auth.CallerOf(ctx, auth.Anonymous), r, nil)
	}
	return ctx, err
}
