package bench

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

func TestSandbox(t *testing.T) {
	for kind, group := range map[harness.Kind]tier.Group{harness.Compact: tier.Slow, harness.Etcd34: tier.Etcd} {
		t.Run(string(kind), func(t *testing.T) {
			group.Require(t)
			cluster, err := harness.Start(t.Context(), harness.Options{Kind: kind, Members: 1, Binaries: harness.NewBinaries(t.TempDir())})
			must(t, err)
			defer cluster.Close()
			client, err := cluster.Client()
			must(t, err)
			defer client.Close()
			cfg := DefaultConfig()
			cfg.Endpoints = cluster.Endpoints()
			t.Run("workloads", func(t *testing.T) { checkWorkloadsAreConfined(t, cfg, client) })
			t.Run("concurrent runs", func(t *testing.T) { checkOneRunGetsThePrefix(t, cfg) })
			t.Run("overlapping prefixes", func(t *testing.T) { checkOthersKeysSurvive(t, cfg, client) })
			t.Run("connections", func(t *testing.T) { checkClientIsConnected(t, cfg) })
		})
	}
}

// checkClientIsConnected expects a response to have arrived before a workload gets the client.
func checkClientIsConnected(t *testing.T, cfg Config) {
	s, err := openSandbox(t.Context(), cfg)
	must(t, err)
	client, err := s.connect(t.Context(), cfg.Endpoints[0])
	must(t, err)
	if s.responses.Load() == 0 {
		t.Error("the first request of the workload would have to open the connection")
	}
	must(t, errors.Join(client.Close(), s.close(t.Context())))
}

func allKeys(t *testing.T, client *clientv3.Client) (keys []string, revision int64) {
	resp, err := client.Get(t.Context(), "", clientv3.WithPrefix(), clientv3.WithKeysOnly())
	must(t, err)
	for _, kv := range resp.Kvs {
		keys = append(keys, string(kv.Key))
	}
	return keys, resp.Header.Revision
}

// checkWorkloadsAreConfined runs every workload, and then reads the whole history, which also proves that it is not compacted.
func checkWorkloadsAreConfined(t *testing.T, cfg Config, client *clientv3.Client) {
	lease, err := client.Grant(t.Context(), LeaseTTL)
	must(t, err)
	put, err := client.Put(t.Context(), "b/000007", "mine", clientv3.WithLease(lease.ID))
	must(t, err)
	cfg.Workloads = workloadNames()
	cfg.Conns = 2
	cfg.Clients = 4
	cfg.Total = 20
	cfg.Keys = 100
	cfg.Watchers = 2
	_, err = Run(t.Context(), cfg, slog.New(slog.DiscardHandler))
	must(t, err)

	keys, last := allKeys(t, client)
	leases, err := client.Leases(t.Context())
	must(t, err)
	if !slices.Equal(keys, []string{"b/000007"}) || len(leases.Leases) != 1 {
		t.Fatalf("the keys %q and %d leases remain", keys, len(leases.Leases))
	}
	for resp := range client.Watch(t.Context(), "", clientv3.WithPrefix(), clientv3.WithRev(put.Header.Revision+1)) {
		must(t, resp.Err())
		for _, event := range resp.Events {
			if !strings.HasPrefix(string(event.Kv.Key), defaultPrefix) {
				t.Fatalf("the benchmark has changed %q", event.Kv.Key)
			}
			if event.Kv.ModRevision == last {
				return
			}
		}
	}
}

func checkOneRunGetsThePrefix(t *testing.T, cfg Config) {
	const runs = 8
	var winner atomic.Pointer[sandbox]
	refusals := make([]error, runs)
	must(t, Times(t.Context(), runs, runs, func(ctx context.Context, n int) error {
		s, err := openSandbox(ctx, cfg)
		refusals[n] = err
		if err == nil && winner.Swap(s) != nil {
			return errors.New("two runs have the prefix")
		}
		return nil
	}))
	for _, err := range refusals {
		if err != nil && !strings.Contains(err.Error(), "etcdctl del --prefix -- '"+winner.Load().root+"'") {
			t.Errorf("the refusal does not name the keys of the other run: %v", err)
		}
	}
	must(t, winner.Load().close(t.Context()))
}

func checkOthersKeysSurvive(t *testing.T, cfg Config, client *clientv3.Client) {
	outer, err := openSandbox(t.Context(), cfg)
	must(t, err)
	cfg.prefix = defaultPrefix + "inner/"
	inner, err := openSandbox(t.Context(), cfg)
	must(t, err)
	must(t, outer.close(t.Context()))
	keys, before := allKeys(t, client)
	if !slices.Contains(keys, inner.root) {
		t.Errorf("only %q remain", keys)
	}

	cfg.prefix = "b/"
	_, err = Run(t.Context(), cfg, slog.New(slog.DiscardHandler))
	_, after := allKeys(t, client)
	if err == nil || !strings.Contains(err.Error(), "not empty") || strings.Contains(err.Error(), "etcdctl del") || after != before {
		t.Errorf("the prefix of an application: revision %d after %d, error %v", after, before, err)
	}
	must(t, inner.close(t.Context()))
}

func TestCanceledGrantFinishesAndIsRecorded(t *testing.T) {
	for latency, want := range map[time.Duration][]clientv3.LeaseID{drainMax / 2: {7}, 2 * drainMax: nil} {
		synctest.Test(t, func(t *testing.T) {
			var s sandbox
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			invoke := func(ctx context.Context, _ string, _, _ any, _ *grpc.ClientConn, _ ...grpc.CallOption) error {
				cancel()
				return clock.Sleep(ctx, latency)
			}
			for range 2 { // the second call must not start
				_ = s.finishWrite(ctx, "", &etcdserverpb.LeaseGrantRequest{}, &etcdserverpb.LeaseGrantResponse{ID: 7}, nil, invoke)
			}
			if !slices.Equal(s.mu.leases, want) {
				t.Errorf("latency %v: recorded %v, want %v", latency, s.mu.leases, want)
			}
		})
	}
}

func TestOnlyAStalledRoundIsCanceled(t *testing.T) {
	for _, rate := range []float64{0, 0.01, 1000} {
		synctest.Test(t, func(t *testing.T) {
			var s sandbox
			pause := time.Second
			if rate > 0 {
				pause *= time.Duration(math.Ceil(1 / rate))
			}
			_, err := Measure(t.Context(), Config{Rate: rate}, &Target{sandbox: &s}, Workload{Run: func(ctx context.Context, _ *Load) ([]time.Duration, error) {
				for range 100 {
					must(t, clock.Sleep(ctx, pause))
					s.responses.Add(1)
				}
				return nil, clock.Sleep(ctx, 2*(stallCheck+pause)+time.Second)
			}})
			if !errors.Is(err, errStalled) {
				t.Errorf("rate %v: got %v", rate, err)
			}
		})
	}
}
