package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// aged is one member with the smallest memory budget, so that little data exceeds its caches.
type aged struct {
	*meter
	client *clientv3.Client
}

// TestCostsOfOldDataStayWithinTheBaseline counts the costs per key of requests whose data was not just written. A read of
// a file shows in the bytes read, and a verified block of the index shows in the allocated bytes.
func TestCostsOfOldDataStayWithinTheBaseline(t *testing.T) {
	tier.Slow.Require(t)
	requireOrdinaryBuild(t)
	const keys = 4000
	m := startMeter(t, harness.Options{
		Kind: harness.Compact, Binaries: harness.NewBinaries(t.TempDir()), Members: 1, Args: []string{"--memory-budget=128MiB"},
	})
	clients, err := bench.Connect(t.Context(), bench.Config{Conns: 1}, bench.TargetOf(m.cluster))
	must(t, err)
	defer bench.CloseAll(clients)
	a := aged{m, clients[0]}
	prefix := clientv3.WithPrefix()

	a.write(t, "kept/", keys, putOf(256))
	old := a.write(t, "gone/", keys, putOf(1000))
	last := a.write(t, "gone/", keys, putOf(1000))
	a.write(t, "churn/", keys, putOf(1000))
	a.hold(t, "list-after-churn", keys, doing(clientv3.OpGet("kept/", prefix)))
	a.hold(t, "old-list", keys, doing(clientv3.OpGet("gone/", prefix, clientv3.WithRev(old))))
	exist := []clientv3.Cmp{clientv3.Compare(clientv3.ModRevision("gone/"), ">", 0).WithPrefix()}
	a.hold(t, "compare-get", keys, doing(clientv3.OpTxn(exist, []clientv3.Op{clientv3.OpGet("x")}, nil)))
	a.hold(t, "compare-put", keys, doing(clientv3.OpTxn(exist, []clientv3.Op{clientv3.OpPut("x", "")}, nil)))

	a.write(t, "gone/", keys, func(key string) clientv3.Op { return clientv3.OpDelete(key) })
	// These keys need the memory of the lookup tables. They also move the deletes out of the buffers.
	a.write(t, strings.Repeat("l", 1000), 2*keys, putOf(0))
	a.hold(t, "watch-deletes", keys, func(ctx context.Context, c *clientv3.Client) error {
		events := 0
		for response := range c.Watch(ctx, "gone/", prefix, clientv3.WithRev(last+1), clientv3.WithPrevKV()) {
			events += len(response.Events)
			if events == keys {
				return nil
			}
		}
		return fmt.Errorf("the watch has ended after %d events", events)
	})
	a.hold(t, "keys-only", keys, doing(clientv3.OpGet("kept/", prefix, clientv3.WithKeysOnly())))
}

func putOf(valueBytes int) func(key string) clientv3.Op {
	return func(key string) clientv3.Op {
		value := make([]byte, valueBytes)
		for i := range value {
			value[i] = byte(rand.Uint32())
		}
		return clientv3.OpPut(key, string(value))
	}
}

func doing(op clientv3.Op) func(context.Context, *clientv3.Client) error {
	return func(ctx context.Context, c *clientv3.Client) error {
		_, err := c.Do(ctx, op)
		return err
	}
}

// write changes some keys in random order, and returns the last revision.
func (a aged) write(t *testing.T, prefix string, keys int, change func(key string) clientv3.Op) (revision int64) {
	for chunk := range slices.Chunk(rand.Perm(keys), 100) {
		var ops []clientv3.Op
		for _, n := range chunk {
			ops = append(ops, change(fmt.Sprintf("%s%05d", prefix, n)))
		}
		response, err := a.client.Txn(t.Context()).Then(ops...).Commit()
		must(t, err)
		revision = response.Header.Revision
	}
	return revision
}

// hold compares the costs of one request, divided by its keys, with the baseline.
func (a aged) hold(t *testing.T, name string, keys int64, request func(context.Context, *clientv3.Client) error) {
	// Pools of large buffers make single requests vary.
	const slack = 1.5
	t.Run(name, func(t *testing.T) {
		holdToBaseline(t, slack, func() round {
			used := a.read(t)
			began := time.Now()
			must(t, request(t.Context(), a.client))
			for cost, total := range a.read(t) {
				used[cost] = total - used[cost]
			}
			return perOperation(used, bench.Sample{Ops: keys, Took: time.Since(began)})
		})
	})
}
