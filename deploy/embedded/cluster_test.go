package embedded_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/embedded"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// do repeats an operation at one member until it succeeds.
func do(t *testing.T, c *embedded.Cluster, member int, op clientv3.Op) clientv3.OpResponse {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	client, err := clientv3.New(clientv3.Config{Endpoints: c.Endpoints()[member : member+1], Logger: zap.NewNop()})
	must(t, err)
	defer client.Close()
	for ; ; time.Sleep(10 * time.Millisecond) {
		if resp, err := client.Do(ctx, op); err == nil || ctx.Err() != nil {
			must(t, err)
			return resp
		}
	}
}

func TestIsolatedAndStoppedMembersCatchUp(t *testing.T) {
	t.Parallel()
	c := embedded.ForTest(t, 3)
	wantCount := func(member int, want int64, options ...clientv3.OpOption) {
		t.Helper()
		options = append(options, clientv3.WithPrefix(), clientv3.WithCountOnly())
		if got := do(t, c, member, clientv3.OpGet("k", options...)).Get().Count; got != want {
			t.Fatalf("member %d has %d keys, want %d", member, got, want)
		}
	}
	must(t, c.Isolate(0))
	do(t, c, 1, clientv3.OpPut("k", ""))
	wantCount(0, 0, clientv3.WithSerializable())
	must(t, c.Reconnect(0))
	wantCount(0, 1)

	must(t, c.Stop(1))
	if conn, err := net.Dial("tcp", c.Endpoints()[1]); err == nil {
		conn.Close()
		t.Fatal("a stopped member accepts connections")
	}
	for i := range 8 {
		do(t, c, 0, clientv3.OpPut(fmt.Sprint("k", i), strings.Repeat("v", 1<<20)))
	}
	must(t, c.Restart(1))
	wantCount(1, 9)
	if c.Stop(3) == nil {
		t.Fatal("stopping an unknown member succeeded")
	}
}

func TestDataOutlastsCloseAndRefusedStarts(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	refused := func(configs ...embedded.Config) {
		t.Helper()
		for _, config := range configs {
			if c, err := embedded.Start(t.Context(), config); err == nil {
				t.Fatalf("%+v was accepted; Close: %v", config, c.Close())
			}
		}
	}
	c, err := embedded.Start(t.Context(), embedded.Config{DataDir: dir})
	must(t, err)
	do(t, c, 0, clientv3.OpPut("k", "v"))
	refused(embedded.Config{DataDir: dir}, embedded.Config{Endpoints: c.Endpoints()}, embedded.Config{Members: -1})
	must(t, c.Close())
	must(t, c.Close())
	refused(embedded.Config{DataDir: dir, Members: 3}, embedded.Config{DataDir: dir, Engine: "memory"})
	c, err = embedded.Start(t.Context(), embedded.Config{DataDir: dir, Engine: "pebble"})
	must(t, err)
	defer c.Close()
	if do(t, c, 0, clientv3.OpGet("k")).Get().Count != 1 {
		t.Fatal("the key is gone")
	}
}

// A member without a log joins as a learner, like a founder that misses the first election.
func TestStartWaitsForAllVotes(t *testing.T) {
	if testing.Short() {
		t.Skip("starts three members twice")
	}
	t.Parallel()
	config := embedded.Config{Members: 3, DataDir: t.TempDir()}
	c, err := embedded.Start(t.Context(), config)
	must(t, err)
	must(t, c.Close())
	must(t, os.RemoveAll(filepath.Join(config.DataDir, "member-2-of-3")))
	c, err = embedded.Start(t.Context(), config)
	must(t, err)
	defer c.Close()
	must(t, c.Isolate(0))
	do(t, c, 1, clientv3.OpPut("k", "v"))
}
