package migrate

import (
	"context"
	"encoding/binary"
	"errors"
	"path/filepath"
	"sync/atomic"
	"testing"

	"go.etcd.io/bbolt"
	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/follow"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestLastingFailuresTakeFewSnapshots(t *testing.T) {
	tier.Etcd.Require(t)
	f := startSource(t, harness.Options{Kind: harness.Etcd34, Members: 1})
	var snapshots atomic.Int64
	refuse := true
	f.config.DialOptions = []grpc.DialOption{grpc.WithChainStreamInterceptor(
		func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
			if method == pb.Maintenance_Snapshot_FullMethodName {
				if snapshots.Add(1); refuse {
					return nil, rpctypes.ErrGRPCTimeout
				}
			}
			return open(ctx, desc, conn, method, opts...)
		})}
	f.start(0, nil).waitFailure(rpctypes.ErrTimeout)
	if got := snapshots.Swap(0); got != downloadsMax {
		t.Errorf("a refusing source got %d requests for a snapshot", got)
	}

	refuse = false
	on := map[string]func(){}
	var compactEachTime func()
	compactEachTime = func() {
		f.compactPast()
		if snapshots.Load() < attemptsMax {
			on["the copy cannot continue"] = func() { on["importing a snapshot"] = compactEachTime }
		}
	}
	on["importing a snapshot"] = compactEachTime
	f.start(0, on).waitFailure(follow.ErrCompacted)
}

func TestKeyWhoseLeaseIsMissingIsCopied(t *testing.T) {
	tier.Etcd.Require(t)
	f := startSource(t, harness.Options{Kind: harness.Etcd36, Members: 1})
	lease := f.grant(600)
	f.put("overwritten", clientv3.WithLease(lease))
	f.put("deleted", clientv3.WithLease(lease))
	f.must(f.cluster.Halt(f.ctx))
	db, err := bbolt.Open(filepath.Join(f.cluster.DataDir("m1"), "member", "snap", "db"), 0o600, nil)
	f.must(err)
	f.must(errors.Join(db.Update(func(tx *bbolt.Tx) error {
		return tx.Bucket([]byte("lease")).Delete(binary.BigEndian.AppendUint64(nil, uint64(lease)))
	}), db.Close()))
	f.must(f.cluster.Launch(f.ctx))
	f.do(f.freeze())
	if got := f.start(0, nil).wait(); got.Keys != 2 || got.Leases != 0 {
		t.Errorf("got %+v, want 2 keys and no lease", got)
	}
	want := f.dump()
	f.switchOver()
	if got := f.dump(); got != want {
		t.Errorf("the new cluster has\n%s\nand the source had\n%s", got, want)
	}
	f.put("overwritten")
	f.do(f.client.Delete(f.ctx, "deleted"))
}
