package compose

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

var memoryKeys = flag.Int("memory-keys", 3_000_000, "number of keys that TestMemberInSmallContainer loads")

const (
	podPrefix      = "/registry/pods/"
	podsPerTxn     = 64
	podsPerPage    = 500
	podValueBytes  = 256
	loadClients    = 16
	servingClients = 100
	// scatter is a prime, so multiplying by it permutes the key numbers.
	scatter = 1_000_000_007
)

// TestMemberInSmallContainer runs a member without any memory flag in a container of 256 MiB. The member
// must load and serve several times that much data under puts, lists and watches, and start again with it.
func TestMemberInSmallContainer(t *testing.T) {
	tier.Compose.Require(t)
	tier.Large.Require(t)
	c, cl := startSmallMember(t)
	if logs := c.docker("logs", c.name); !strings.Contains(logs, "budget=192MiB source=cgroup soft_limit=192MiB") {
		t.Fatal("the member did not derive its budget from the container's limit")
	}
	p := pods{cl: cl, keys: *memoryKeys}
	updates := p.keys / 10
	c.runTogether("load under a watch", p.load, p.watch(p.keys))
	// This watcher catches up from the history, and receives the load's events as well as the updates.
	c.runTogether("gets, puts, lists and a watch", p.update(updates), p.list, p.list, p.watch(p.keys+updates))

	c.docker("kill", c.name)
	c.docker("start", c.name)
	c.put(cl, "restarted")
	c.runTogether("gets, puts and a list after a kill", p.update(updates/10), p.list)
}

// runTogether runs the tasks concurrently. It ends the test if a task fails or the container exits.
func (c *composed) runTogether(name string, tasks ...func(context.Context) error) {
	c.t.Helper()
	ctx, cancel := context.WithCancelCause(c.ctx)
	defer cancel(nil)
	go func() { // Clients would wait for a killed member indefinitely.
		status, err := exec.CommandContext(ctx, "docker", "wait", c.name).Output()
		cancel(errors.Join(fmt.Errorf("the member exited with status %s", bytes.TrimSpace(status)), err))
	}()
	began := time.Now()
	g, groupCtx := errgroup.WithContext(ctx)
	for _, task := range tasks {
		g.Go(func() error { return task(groupCtx) })
	}
	if err := errors.Join(g.Wait(), context.Cause(ctx)); err != nil {
		c.t.Fatalf("%s: %v", name, err)
	}
	c.t.Logf("%s: %v", name, time.Since(began).Round(time.Millisecond))
}

// startSmallMember starts a single member in a container of 256 MiB without swap, and waits until it serves.
func startSmallMember(t *testing.T) (*composed, *clientv3.Client) {
	ctx, cancel := context.WithTimeout(t.Context(), 4*startWithin)
	t.Cleanup(cancel)
	port, err := ports.Free(1)
	if err != nil {
		t.Fatal(err)
	}
	c := &composed{t: t, ctx: ctx, root: repository, env: os.Environ(), name: fmt.Sprintf("quartet%d", port)}
	c.image = "quartet-test:" + c.name
	t.Cleanup(func() {
		c.ctx = context.Background() // the test's context is canceled
		if t.Failed() {
			t.Logf("%s%s", c.docker("inspect", "--format={{json .State}}", c.name), c.docker("logs", "--tail=40", c.name))
		}
		c.docker("rm", "--force", "--volumes", c.name)
		c.docker("rmi", c.image)
	})
	c.run("deploy/docker/build.sh", c.image)
	c.docker("run", "--detach", "--name="+c.name, "--memory=256m", "--memory-swap=256m", "--volume=/data",
		"--publish="+ports.Loopback(port)+":2379", c.image,
		"member", "--data-dir=/data", "--listen-client-urls=http://0.0.0.0:2379")
	if t.Failed() {
		t.FailNow()
	}
	cl := c.client(ports.Loopback(port))
	c.put(cl, "started")
	return c, cl
}

// pods is a workload on keys of 35 bytes. The value of a key follows from the key's number.
type pods struct {
	cl   *clientv3.Client
	keys int
}

// key returns the key with number i. Keys sort by their numbers.
func (p pods) key(i int) string { return fmt.Sprintf("%sns-%04d/pod-%08d", podPrefix, i/10_000, i) }

func (p pods) value(i int) []byte {
	random, value := rand.NewPCG(uint64(i), 0), make([]byte, 0, podValueBytes)
	for len(value) < podValueBytes {
		value = binary.LittleEndian.AppendUint64(value, random.Uint64())
	}
	return value
}

// inParallel calls do with each number below n, from the given number of goroutines.
func inParallel(ctx context.Context, goroutines, n int, do func(context.Context, int) error) error {
	var next atomic.Int64
	g, ctx := errgroup.WithContext(ctx)
	for range goroutines {
		g.Go(func() error {
			for i := int(next.Add(1) - 1); i < n; i = int(next.Add(1) - 1) {
				if err := do(ctx, i); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return g.Wait()
}

// load creates every key, in scattered order.
func (p pods) load(ctx context.Context) error {
	return inParallel(ctx, loadClients, (p.keys+podsPerTxn-1)/podsPerTxn, func(ctx context.Context, txn int) error {
		var puts []clientv3.Op
		for n := txn * podsPerTxn; n < min((txn+1)*podsPerTxn, p.keys); n++ {
			i := int(int64(n) * scatter % int64(p.keys))
			puts = append(puts, clientv3.OpPut(p.key(i), string(p.value(i))))
		}
		if _, err := p.cl.Txn(ctx).Then(puts...).Commit(); err != nil {
			return fmt.Errorf("transaction %d: %w", txn, err)
		}
		return nil
	})
}

// update returns a task that reads n random keys and writes each of them again.
func (p pods) update(n int) func(context.Context) error {
	return func(ctx context.Context) error {
		return inParallel(ctx, servingClients, n, func(ctx context.Context, _ int) error {
			i := rand.IntN(p.keys)
			got, err := p.cl.Get(ctx, p.key(i))
			if err != nil {
				return fmt.Errorf("get: %w", err)
			}
			if len(got.Kvs) != 1 || !bytes.Equal(got.Kvs[0].Value, p.value(i)) {
				return fmt.Errorf("get of %s returned %v", p.key(i), got.Kvs)
			}
			if _, err := p.cl.Put(ctx, p.key(i), string(p.value(i))); err != nil {
				return fmt.Errorf("put: %w", err)
			}
			return nil
		})
	}
}

// list reads and checks all keys in pages at one revision, as the Kubernetes API server does.
func (p pods) list(ctx context.Context) error {
	var revision int64
	for i, from := 0, podPrefix; i < p.keys; from = p.key(i-1) + "\x00" {
		page, err := p.cl.Get(ctx, from,
			clientv3.WithRange(clientv3.GetPrefixRangeEnd(podPrefix)), clientv3.WithLimit(podsPerPage), clientv3.WithRev(revision))
		if err != nil {
			return fmt.Errorf("list from %q: %w", from, err)
		}
		if left := p.keys - i; page.Count != int64(left) || len(page.Kvs) != min(left, podsPerPage) {
			return fmt.Errorf("list from %q returned %d of %d keys, but %d exist", from, len(page.Kvs), page.Count, left)
		}
		if revision == 0 {
			revision = page.Header.Revision
		}
		for _, kv := range page.Kvs {
			if string(kv.Key) != p.key(i) || !bytes.Equal(kv.Value, p.value(i)) {
				return fmt.Errorf("list returned %v in place of %s and its value", kv, p.key(i))
			}
			i++
		}
	}
	return nil
}

// watch returns a task that waits for n events, counted from the first revision.
func (p pods) watch(n int) func(context.Context) error {
	return func(ctx context.Context) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		received := 0
		for response := range p.cl.Watch(ctx, podPrefix, clientv3.WithPrefix(), clientv3.WithRev(1)) {
			if err := response.Err(); err != nil {
				return fmt.Errorf("watch: %w", err)
			}
			if received += len(response.Events); received >= n {
				break
			}
		}
		if received != n {
			return fmt.Errorf("the watch received %d events, want %d", received, n)
		}
		return nil
	}
}
