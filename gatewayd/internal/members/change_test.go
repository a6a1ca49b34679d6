package members

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
)

const removalIndex = 9

// laggingDirectory lists the members 1 and 2 until its delay has passed after the removal of member 2.
type laggingDirectory struct {
	Directory
	consensuspb.MembersClient
	delay   time.Duration
	learned chan struct{}
	current atomic.Bool
}

func (d *laggingDirectory) View() cluster.View {
	v := cluster.View{Leader: 1, Members: []cluster.Member{{Member: &consensuspb.Member{Id: 1}}, {Member: &consensuspb.Member{Id: 2}}}}
	if d.current.Load() {
		v.Members, v.MembersIndex = v.Members[:1], removalIndex
	}
	return v
}

func (d *laggingDirectory) Changed() <-chan struct{} { return d.learned }

func (*laggingDirectory) Penalties() *cluster.Penalties { return new(cluster.Penalties) }

func (d *laggingDirectory) AtLeader(ctx context.Context, _ uint64) (context.Context, context.CancelFunc) {
	return context.WithCancel(ctx)
}

func (d *laggingDirectory) Members(uint64) (consensuspb.MembersClient, error) { return d, nil }

func (d *laggingDirectory) Store(uint64) (storepb.StoreClient, error) {
	return nil, errors.New("the cluster has no stores")
}

func (d *laggingDirectory) RemoveMember(
	context.Context, *consensuspb.RemoveMemberRequest, ...grpc.CallOption,
) (*consensuspb.MembersResponse, error) {
	time.AfterFunc(d.delay, func() {
		d.current.Store(true)
		close(d.learned)
	})
	return &consensuspb.MembersResponse{Members: []*consensuspb.Member{{Id: 1}}, MembersIndex: removalIndex}, nil
}

func TestChangeWaitsBrieflyForTheDirectory(t *testing.T) {
	for _, c := range []struct {
		delay, wantWait time.Duration
		wantListed      int
	}{
		{delay: time.Millisecond, wantWait: time.Millisecond, wantListed: 1},
		{delay: time.Hour, wantWait: directoryLagMax, wantListed: 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := &laggingDirectory{delay: c.delay, learned: make(chan struct{})}
			s := New(Deps{
				Edge:      rpc.New(rpc.Config{Directory: d, RequestTimeout: time.Minute, Metrics: rpc.NewMetrics(nil, false)}),
				Directory: d,
				Self:      func() *logpb.Gateway { return &logpb.Gateway{Member: 1} },
			})
			start := time.Now()
			if _, err := s.MemberRemove(t.Context(), &etcdserverpb.MemberRemoveRequest{ID: 2}); err != nil {
				t.Fatal(err)
			}
			waited := time.Since(start)
			list, err := s.MemberList(t.Context(), &etcdserverpb.MemberListRequest{})
			if err != nil || len(list.Members) != c.wantListed || waited != c.wantWait {
				t.Errorf("directory %v late: the list is %v, %v after %v; want %d members after %v",
					c.delay, list.GetMembers(), err, waited, c.wantListed, c.wantWait)
			}
		})
	}
}
