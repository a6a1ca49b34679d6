package acceptance

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"go.etcd.io/etcd/api/v3/authpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/services/lib/keyfile"
)

// quartetKeys runs "quartet keys" against a target, which may be etcd, and returns its standard output.
func quartetKeys(t *testing.T, tg *target, input string, args ...string) string {
	t.Helper()
	program, err := current.bins.Of(t.Context(), harness.Compact)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(slowContext(t), program, append([]string{"keys", "--endpoints=" + strings.Join(tg.Endpoints(), ",")}, args...)...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v", args, err)
	}
	return string(out)
}

// exportOf returns the export that has the given lines.
func exportOf(lines string) string { return keyfile.Begin + "\n" + lines + keyfile.End + "\n" }

func readAllKeys(t *testing.T, tg *target) map[string]string {
	t.Helper()
	resp, err := tg.client.Get(slowContext(t), "", clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	keys := map[string]string{}
	for _, kv := range resp.Kvs {
		keys[string(kv.Key)] = string(kv.Value)
	}
	return keys
}

// putRandomKeys writes keys and values of any bytes. The given number of values have about 1 MiB.
func putRandomKeys(t *testing.T, tg *target, seed uint64, large int) {
	r := rand.New(rand.NewPCG(seed, 0))
	pieces := append(strings.Split("ay0/ \n\n\t\r:#-|'\"\\{*!é\x00\x1b\u0085\u2028\ufeff", ""), "\xff", "null", strings.Repeat("k", 600))
	text := func(least int) (s string) {
		for range least + r.IntN(6) {
			s += pieces[r.IntN(len(pieces))]
		}
		return s
	}
	ctx := slowContext(t)
	var puts errgroup.Group
	for i := range 400 {
		key, value := text(1), text(0)
		if i < large {
			key += fmt.Sprint("large", i) // no other put overwrites it
			value = strings.Repeat(value+"\n", (1<<20)/(len(value)+1))
		}
		puts.Go(func() error { return second(tg.client.Put(ctx, key, value)) })
	}
	noError(t, puts.Wait())
}

// TestKeysRoundTrip copies random keys from Quartet or etcd to a Quartet with low limits, and back.
func TestKeysRoundTrip(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{Members: 1}, func(t *testing.T, source *target) {
		other := startFresh(t, harness.Options{Kind: harness.Compact, Members: 1, Args: []string{"--max-txn-ops=20", "--max-request-bytes=1100000"}})
		for seed, large := range []int{0, 5} { // five exceed a page of the export
			putRandomKeys(t, source, uint64(seed), large)
			want, text := readAllKeys(t, source), quartetKeys(t, source, "", "export")
			quartetKeys(t, other, text, "import", "-")
			if !maps.Equal(readAllKeys(t, other), want) {
				t.Fatalf("seed %d: the copy differs", seed)
			}
			_, err := source.client.Delete(slowContext(t), "", clientv3.WithPrefix())
			if err != nil {
				t.Fatal(err)
			}
			quartetKeys(t, source, "a surplus key: 1", "import", "-")
			quartetKeys(t, source, quartetKeys(t, other, "", "export"), "import", "-", "--prune=a")
			if !maps.Equal(readAllKeys(t, source), want) {
				t.Fatalf("seed %d: the keys have changed on their way back", seed)
			}
			unchanged := fmt.Sprintf("0 created, 0 updated, 0 deleted, %d unchanged, 0 skipped\n", len(want))
			if got := quartetKeys(t, source, text, "import", "-"); got != unchanged {
				t.Errorf("seed %d: a second import prints %s", seed, got)
			}
		}
	}, harness.Compact, harness.Etcd34, harness.Etcd37)
}

// TestKeysWithLeasesAndFewPermissions also has a dead endpoint.
func TestKeysWithLeasesAndFewPermissions(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{Args: []string{"--bcrypt-cost=4"}}, func(t *testing.T, tg *target) {
		u := newUsers(t, tg)
		lease, err := tg.client.Grant(u.ctx, 3600)
		u.must(nil, err)
		u.must(tg.client.Put(u.ctx, "/a/lock", "held", clientv3.WithLease(lease.ID)))
		u.must(tg.client.Put(u.ctx, "/a/surplus", ""))
		u.add("app", perm(authpb.READWRITE, "/a/", "/a0"), perm(authpb.READWRITE, "/c", ""))
		u.enable()
		u.must(nil, tg.Kill(u.ctx, "m1"))
		eventually(u.ctx, t, "a login succeeds", func() bool { return second(tg.client.Authenticate(u.ctx, "app", "app")) == nil })
		const want = "skip \"/a/lock\": the key has a lease\n2 created, 0 updated, 1 deleted, 0 unchanged, 1 skipped\n"
		if got := quartetKeys(t, tg, "/a/k: v\n/a/lock: stolen\n/c: v\n", "import", "-", "--prune=/a/", "--user=app:app"); got != want {
			t.Errorf("the import prints %s", got)
		}
		if got := quartetKeys(t, tg, "", "export", "/a/", "--user=app:app"); got != exportOf("/a/k: v\n") {
			t.Errorf("the export is %s", got)
		}
	}, harness.Compact, harness.Etcd34, harness.Etcd37)
}

func initialKeysFlag(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "keys.yaml")
	err := os.WriteFile(path, []byte("a: 1\nb: 2\n"), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	return "--initial-keys=" + path
}

// TestInitialKeysPrecedeTheFirstClient has a client that is already waiting with a write when a wiped cluster starts.
func TestInitialKeysPrecedeTheFirstClient(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{Args: []string{initialKeysFlag(t)}}, func(t *testing.T, tg *target) {
		u := newUsers(t, tg)
		u.must(tg.client.Txn(u.ctx).Then(clientv3.OpPut("a", "edited"), clientv3.OpDelete("b")).Commit())
		u.must(nil, tg.Halt(u.ctx))
		u.must(nil, tg.Launch(u.ctx))
		if got := quartetKeys(t, tg, "", "export"); got != exportOf("a: edited\n") {
			t.Errorf("after a restart, the keys are %s", got)
		}
		u.must(nil, tg.Halt(u.ctx))
		entries, err := os.ReadDir(tg.Dir())
		u.must(nil, err)
		for _, entry := range slices.DeleteFunc(entries, func(e os.DirEntry) bool { return !e.IsDir() }) {
			u.must(nil, os.RemoveAll(filepath.Join(tg.Dir(), entry.Name())))
		}
		eager := grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: time.Millisecond, MaxDelay: time.Millisecond}, MinConnectTimeout: time.Minute}
		early, err := clientv3.New(clientv3.Config{Endpoints: tg.Endpoints(), Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithConnectParams(eager)}})
		u.must(nil, err)
		defer early.Close()
		launched := make(chan error, 1)
		go func() { launched <- tg.Launch(u.ctx) }()
		eventually(u.ctx, t, "a put succeeds", func() bool { return second(early.Put(u.ctx, "a", "early")) == nil })
		u.must(nil, <-launched)
		if got := quartetKeys(t, tg, "", "export"); got != exportOf("a: early\nb: \"2\"\n") {
			t.Errorf("after an early put, the keys are %s", got)
		}
	}, harness.Up, harness.Compact, harness.Split)
}

// TestInitialKeysWithAuth uses the password that applies only to a cluster without keys.
func TestInitialKeysWithAuth(t *testing.T) {
	t.Parallel()
	options := harness.Options{Args: []string{initialKeysFlag(t), "--bcrypt-cost=4"}, Env: []string{"ETCD_ROOT_PASSWORD=root"}}
	onFresh(t, options, func(t *testing.T, tg *target) {
		if _, err := tg.client.Get(slowContext(t), "a"); err == nil {
			t.Error("a client without a user reads a key")
		}
		if got := quartetKeys(t, tg, "", "export", "--user=root:root"); got != exportOf("a: \"1\"\nb: \"2\"\n") {
			t.Errorf("the keys are %s", got)
		}
	}, harness.Compact)
}
