package stored_test

import (
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/store/storetest"
	"github.com/quartet-kv/quartet/stored"
)

func TestLeaseFeedReportsOnlyTheRequestedPosition(t *testing.T) {
	for name, serve := range map[string]server{"in process": inprocServer, "over gRPC": grpcServer} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t)
			var feed storepb.LeaseFeedClient
			store := start(t, c.log, config(stored.EngineMemory, ""), func(t testing.TB, s *stored.Stored) (grpc.ClientConnInterface, func()) {
				conn, stop := serve(t, s)
				feed = storepb.NewLeaseFeedClient(conn)
				return conn, stop
			})
			session := storetest.OpenSession(t, c.ctx, c.log, store.client, &logpb.SessionOpen{Nonce: []byte("n"), Owner: "gateway"})
			stream, err := feed.Subscribe(c.ctx)
			if err != nil {
				t.Fatal(err)
			}
			request := func(r *storepb.LeaseFeedRequest) *storepb.LeaseChanges {
				t.Helper()
				_ = stream.Send(r) // Recv reports a failure
				m, err := stream.Recv()
				if err != nil {
					t.Fatal(err)
				}
				return m
			}
			if m := request(&storepb.LeaseFeedRequest{PositionInterval: int64(time.Hour)}); !m.Complete {
				t.Fatalf("the first message is %v, want the complete records", m)
			}
			for range 3 {
				session.Put("k", "1")
				session.Put("k", "2")
				last := c.log.Append(nil)
				if m := request(&storepb.LeaseFeedRequest{WantedIndex: last}); m.At.GetIndex() != last {
					t.Fatalf("received %v, want index %d", m, last)
				}
			}
		})
	}
}
