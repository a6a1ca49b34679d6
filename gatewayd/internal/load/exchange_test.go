package load

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
)

// fakeStore has the registered gateways a and b, and a report of one of them.
type fakeStore struct {
	storepb.StoreClient
	reportOf    string
	frozen, old bool
	posts       atomic.Int64
}

func (f *fakeStore) GetStatus(ctx context.Context, _ *storepb.GetStatusRequest, _ ...grpc.CallOption) (*storepb.Status, error) {
	if f.frozen {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return &storepb.Status{Gateways: []*logpb.Gateway{{Name: "a"}, {Name: "b"}}}, nil
}

func (f *fakeStore) List(context.Context, *storepb.ListLoadRequest, ...grpc.CallOption) (*storepb.ListLoadResponse, error) {
	if f.old {
		return nil, status.Error(codes.Unimplemented, "unknown service")
	}
	return &storepb.ListLoadResponse{Gateways: []*storepb.ListLoadResponse_Gateway{{Name: f.reportOf, Reports: [][]byte{nil}}}}, nil
}

func (f *fakeStore) Post(context.Context, *storepb.PostLoadRequest, ...grpc.CallOption) (*storepb.PostLoadResponse, error) {
	f.posts.Add(1)
	return &storepb.PostLoadResponse{}, nil
}

type fakeStores []*fakeStore

func (f fakeStores) Store(id uint64) (storepb.StoreClient, error)         { return f[id], nil }
func (f fakeStores) LoadBoard(id uint64) (storepb.LoadBoardClient, error) { return f[id], nil }
func (f fakeStores) View() (v cluster.View) {
	for id := range f {
		v.Members = append(v.Members, cluster.Member{Member: &consensuspb.Member{Id: uint64(id)}})
	}
	return v
}

func TestGetWithFailingStores(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for want, stores := range map[string]fakeStores{
			"[a b] [] OK 0s":         {{frozen: true}, {reportOf: "a"}, {reportOf: "b"}},
			"[a] [b] OK 1.5s":        {{frozen: true}, {old: true}, {reportOf: "a"}},
			"[] [] Unavailable 1.5s": {{frozen: true}, {old: true}},
		} {
			began := time.Now()
			r, err := (&Server{Directory: stores}).Get(t.Context(), &gatewaypb.LoadRequest{})
			if got := fmt.Sprint(r.GetGateways(), r.GetMissingGateways(), status.Code(err), time.Since(began)); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		}
	})
}

func TestIdleGatewayPostsRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &fakeStore{}
		s := &Server{Meter: &Meter{}, Directory: fakeStores{store}, Log: slog.Default(), LateWatchers: func(int) []*gatewaypb.LateWatcher { return nil }}
		s.Counts = func() (int64, int64) { return 1, 1 }
		go func() { _ = s.Run(t.Context()) }()
		postsIn := func(d time.Duration) int64 { time.Sleep(d); synctest.Wait(); return store.posts.Swap(0) }
		postsIn(time.Minute)
		if n := postsIn(time.Minute); n != 6 {
			t.Errorf("%d posts in an idle minute", n)
		}
		get(s.Meter, "h:1", "k", 1)
		if n := postsIn((periodsKept + 1) * period); n != periodsKept+1 {
			t.Errorf("%d posts do not deliver and then displace a period", n)
		}
	})
}
