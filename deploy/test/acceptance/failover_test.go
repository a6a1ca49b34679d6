package acceptance

import (
	"context"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestStuckMembersAreLeft pauses two of three members, which keeps their connections open. The third member must refuse
// the reads of clientv3 until the others resume. It keeps serving a watch and serializable reads.
func TestStuckMembersAreLeft(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{Members: 3}, func(t *testing.T, tg *target) {
		ctx := testContext(t)
		conn, err := dial(tg.Endpoints()[0])
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		kv := pb.NewKVClient(conn) // which does not try again by itself
		until := func(what string, is func(error) bool) {
			t.Helper()
			for begun := time.Now(); ; {
				limited, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataClientAPIVersionKey, "3.7"), time.Second)
				_, err := kv.Range(limited, &pb.RangeRequest{Key: []byte("k")})
				cancel()
				if is(err) {
					t.Logf("%s after %v", what, time.Since(begun))
					return
				}
				if ctx.Err() != nil {
					t.Fatalf("not %s: %v", what, err)
				}
			}
		}
		watch, err := pb.NewWatchClient(conn).Watch(ctx)
		if err == nil {
			err = watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}})
		}
		if err == nil {
			_, err = watch.Recv()
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"m2", "m3"} {
			if err := tg.Pause(name); err != nil {
				t.Fatal(err)
			}
		}
		until("refused", func(err error) bool {
			return err != nil && strings.Contains(err.Error(), "there is no connection available")
		})
		if _, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("k"), Serializable: true}); err != nil {
			t.Errorf("serializable read without a quorum: %v", err)
		}
		for _, name := range []string{"m2", "m3"} {
			if err := tg.Resume(name); err != nil {
				t.Fatal(err)
			}
		}
		until("served", func(err error) bool { return err == nil })
		if _, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("k")}); err != nil {
			t.Fatal(err)
		}
		if r, err := watch.Recv(); len(r.GetEvents()) != 1 {
			t.Errorf("the watch got %v, %v", r, err)
		}
	}, harness.Compact)
}

// TestPlainClientsOutliveGateways: with a list of three endpoints etcdctl 3.4 writes within
// seconds, whichever of them has just died.
func TestPlainClientsOutliveGateways(t *testing.T) {
	tier.Etcdctl.Require(t)
	t.Parallel()
	onFresh(t, harness.Options{Members: 3}, func(t *testing.T, tg *target) {
		for _, m := range tg.Members() {
			if err := tg.Kill(testContext(t), m.Name); err != nil {
				t.Fatal(err)
			}
			for range 2 {
				ctx, cancel := context.WithTimeout(testContext(t), 10*time.Second)
				defer cancel()
				if _, err := tg.Etcdctl(ctx, "--command-timeout=9s", "put", "k", m.Name); err != nil {
					t.Fatalf("without %s: %v", m.Name, err)
				}
			}
			if err := tg.Restart(m.Name); err != nil {
				t.Fatal(err)
			}
			if err := tg.WaitHealthy(testContext(t), m.Name); err != nil {
				t.Fatal(err)
			}
		}
	}, harness.Compact)
}
