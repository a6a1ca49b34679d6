package overload

import (
	"context"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

// TestSaturatedGateway throttles a running gateway, loads it, and then adds another gateway. The test cannot make its
// machine idle, so it expects the finding exactly if the gateway reports idle cores. Parallel loads would leave none.
func TestSaturatedGateway(t *testing.T) {
	tier.Overload.Require(t)
	const quota = 0.02 // even a busy machine grants so little
	cluster, err := harness.Start(t.Context(), harness.Options{Kind: harness.Compact, Members: 1, Binaries: harness.NewBinaries(t.TempDir())})
	check(t, err)
	t.Cleanup(func() { check(t, cluster.Close()) })
	endpoint := addGateway(t, cluster, "first")
	awaitCPU(t, cluster, "first", func(cpu *gatewaypb.CPU) bool { return cpu.LimitCores > quota })
	err = cluster.LimitCPU(quota, "first")
	if err != nil && os.Getenv("CI") == "" {
		t.Skip(err)
	}
	check(t, err)
	defer keepReading(t, cluster, endpoint)()

	status, cpu := awaitCPU(t, cluster, "first", func(cpu *gatewaypb.CPU) bool { return cpu.SaturatedSeconds >= 20 })
	t.Logf("the gateway reports %v, and the findings are %v", cpu, status.Findings)
	if cpu.LimitCores != quota || diagnosis.List(status.Findings).Has(diagnosis.GatewaysSaturated) == cpu.Contended {
		t.Errorf("the limit is not %v cores, or the findings do not follow from the report", quota)
	}

	addGateway(t, cluster, "second")
	status, _ = awaitCPU(t, cluster, "second", func(*gatewaypb.CPU) bool { return true })
	if diagnosis.List(status.Findings).Has(diagnosis.GatewaysSaturated) {
		t.Errorf("beside an idle gateway, the findings are %v", status.Findings)
	}
}

// addGateway starts a separate gateway, and returns its endpoint.
func addGateway(t *testing.T, cluster *harness.Cluster, name string) string {
	port, err := ports.Free(1)
	check(t, err)
	endpoint := ports.Loopback(port)
	check(t, cluster.Add(name, "gatewayd", "--name="+name, "--client-listen="+endpoint, "--consensus="+cluster.Members()[0].Peer))
	return endpoint
}

// keepReading loads an endpoint until stop is called.
func keepReading(t *testing.T, cluster *harness.Cluster, endpoint string) (stop func()) {
	client, err := cluster.Client(endpoint)
	check(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var readers sync.WaitGroup
	for range 100 {
		readers.Go(func() {
			for ctx.Err() == nil {
				_, _ = client.Get(ctx, "key") // a failed read is load too
			}
		})
	}
	return func() {
		cancel()
		readers.Wait()
		client.Close()
	}
}

// awaitCPU returns the first status of a healthy cluster in which the CPU of a gateway meets a condition, and that CPU.
func awaitCPU(t *testing.T, cluster *harness.Cluster, gateway string, meets func(*gatewaypb.CPU) bool) (*gatewaypb.Cluster, *gatewaypb.CPU) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	for {
		out, err := cluster.Quartet(ctx, "status", "--wait=0", "--write-out=json", "--endpoints="+cluster.Members()[0].Endpoint)
		if err == nil {
			status := &gatewaypb.Cluster{}
			check(t, protojson.Unmarshal([]byte(out), status))
			i := slices.IndexFunc(status.Gateways, func(g *gatewaypb.Gateway) bool { return g.Name == gateway && g.Cpu != nil })
			if i >= 0 && meets(status.Gateways[i].Cpu) {
				return status, status.Gateways[i].Cpu
			}
		}
		if clock.Sleep(ctx, time.Second) != nil {
			t.Fatalf("the CPU of the gateway %s is not as expected: %v\n%s", gateway, err, out)
		}
	}
}
