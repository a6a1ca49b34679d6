package members

import (
	"cmp"
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// Directory says who the members are and reaches their daemons.
type Directory interface {
	cluster.Servers
	AtLeader(ctx context.Context, member uint64) (context.Context, context.CancelFunc)
	Members(member uint64) (consensuspb.MembersClient, error)
	ClientURLs(member uint64) (consensuspb.ClientURLsClient, error)
	Gateways(member uint64) (consensuspb.GatewaysClient, error)
	Store(member uint64) (storepb.StoreClient, error)
	Lessor(member uint64) (leasepb.LessorClient, error)
}

const (
	// askMax limits the probes of a member's daemons, and a call to the leader that is repeated later.
	askMax = time.Second
	// statusMax limits the wait for the status of any store.
	statusMax = 5 * time.Second
)

// StoreStatus returns the status of the preferred member's store, or else of another store. It omits DiskBytes.
func StoreStatus(ctx context.Context, d Directory, prefer uint64) (*storepb.Status, error) {
	return StoreStatusAt(ctx, d, prefer, logid.ID{})
}

// StoreStatusAt is like StoreStatus, but skips the stores that have not applied a position.
func StoreStatusAt(ctx context.Context, d Directory, prefer uint64, at logid.ID) (*storepb.Status, error) {
	limited, cancel := context.WithTimeout(ctx, statusMax)
	defer cancel()
	s, err := cluster.Ask(limited, d, cluster.Request{Prefer: prefer}, func(ctx context.Context, member uint64) (*storepb.Status, error) {
		client, err := d.Store(member)
		if err != nil {
			return nil, err
		}
		s, err := client.GetStatus(ctx, &storepb.GetStatusRequest{WithoutDiskBytes: true})
		if err == nil && !HasApplied(s, at) {
			err = cluster.ErrRefused
		}
		return s, err
	})
	if err == nil {
		return s, nil
	}
	return nil, cmp.Or(ctx.Err(), rpctypes.ErrGRPCUnhealthy)
}

// applyPause is the pause between two checks of a store that is behind.
const applyPause = 10 * time.Millisecond

// AwaitStoreAt waits until any store has applied a position, and returns its status.
func AwaitStoreAt(ctx context.Context, d Directory, at logid.ID) (*storepb.Status, error) {
	for {
		s, err := StoreStatusAt(ctx, d, d.View().Leader, at)
		if err == nil || clock.Sleep(ctx, applyPause) != nil {
			return s, err
		}
	}
}

// AwaitMemberAt waits until the store of one member has applied a position. It fails at once if that store does not serve.
func AwaitMemberAt(ctx context.Context, d Directory, member uint64, at logid.ID) error {
	client, err := d.Store(member)
	for err == nil {
		var s *storepb.Status
		s, err = client.GetStatus(ctx, &storepb.GetStatusRequest{WithoutDiskBytes: true})
		switch {
		case err != nil:
		case s.Filling || s.Fenced != "":
			return errors.New("it is being copied or repaired")
		case HasApplied(s, at):
			return nil
		default:
			err = clock.Sleep(ctx, applyPause)
		}
	}
	return err
}

// HasApplied reports whether a store has applied a position of the current log. Any store has the zero position.
func HasApplied(s *storepb.Status, at logid.ID) bool {
	return at.IsZero() || !s.Unconfirmed && !logid.FromProto(s.Applied).Before(at) &&
		!logid.LineageFromProto(s.Lineage).Strays(logid.LineageAt(at))
}
