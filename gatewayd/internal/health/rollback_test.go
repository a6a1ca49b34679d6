package health

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
)

// loneMember is a cluster whose term never changes.
type loneMember struct {
	members.Directory
	storepb.StoreClient
	leader   atomic.Uint64
	revision atomic.Int64
	changed  chan struct{}
}

func (l *loneMember) View() cluster.View {
	return cluster.View{Leader: l.leader.Load(), Term: 1, Members: []cluster.Member{{Member: &consensuspb.Member{Id: 1}}}}
}
func (l *loneMember) Changed() <-chan struct{}                  { return l.changed }
func (l *loneMember) Penalties() *cluster.Penalties             { return new(cluster.Penalties) }
func (l *loneMember) Store(uint64) (storepb.StoreClient, error) { return l, nil }

func (l *loneMember) GetStatus(context.Context, *storepb.GetStatusRequest, ...grpc.CallOption) (*storepb.Status, error) {
	return &storepb.Status{Applied: &logpb.LogID{Index: 1}, Revision: l.revision.Load()}, nil
}

func TestRollbackIsDetectedAfterAShortTimeWithoutALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		edge, member := rpc.New(rpc.Config{RequestTimeout: 5 * time.Second}), &loneMember{changed: make(chan struct{})}
		m := NewMonitor(Config{Edge: edge, Index: &delayedIndex{}, Election: time.Second, Period: time.Second, Log: slog.New(slog.DiscardHandler)})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		member.leader.Store(1)
		ended := make(chan error, 1)
		go m.Run(ctx)
		go func() { ended <- m.DetectRollback(ctx, member) }()
		time.Sleep(2500 * time.Millisecond)

		member.leader.Store(0)
		member.changed <- struct{}{}
		synctest.Wait()
		member.revision.Store(4)
		edge.Floor.Raise(5, 1) // an unconfirmed store has served this revision
		member.leader.Store(1)
		member.changed <- struct{}{}
		err := <-ended
		if !errors.Is(err, cluster.ErrReplaced) {
			t.Errorf("got %v, want %v", err, cluster.ErrReplaced)
		}
	})
}
