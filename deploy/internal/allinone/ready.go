package allinone

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/deploy/internal/assembly"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

const (
	// readyTry bounds one linearizable read; readyPause is between tries.
	readyTry   = 5 * time.Second
	readyPause = 10 * time.Millisecond
)

// WaitReady returns when a linearizable read works, or lacks only a permission, at every client address. It then waits up
// to 30 seconds until all founding members vote. It returns an error if ctx ends first.
func WaitReady(ctx context.Context, addrs []string) error {
	dialer := dial.NewGRPC()
	defer dialer.Close()
	for i, addr := range addrs {
		conn, err := dialer.Dial(addr, dial.Control)
		if err != nil {
			return err
		}
		kv := etcdserverpb.NewKVClient(conn)
		for {
			tryCtx, cancel := context.WithTimeout(ctx, readyTry)
			_, err := kv.Range(tryCtx, &etcdserverpb.RangeRequest{Key: []byte("health"), KeysOnly: true, Limit: 1})
			cancel()
			// A learner refuses it once it serves, and so does a cluster with auth on.
			if err == nil || errors.Is(err, rpctypes.ErrGRPCUserEmpty) || errors.Is(err, rpctypes.ErrGRPCNotSupportedForLearner) {
				break
			}
			if clock.Sleep(ctx, readyPause) != nil {
				return fmt.Errorf("%s is not ready: %w", addr, err)
			}
		}
		if i == len(addrs)-1 {
			return assembly.AwaitFounders(ctx, conn)
		}
	}
	return nil
}
