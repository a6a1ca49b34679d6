package main

import (
	"context"
	"fmt"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/test/benchmarks/pods"
)

const (
	nodesTitle = "node leases, 500 clients"
	// nodeClients renew the leases. Each has its own nodes, so no update conflicts with another.
	nodeClients = 500
	// leaseVersions is the number of encoded versions of each Lease. They are made before the
	// measurement, because the clients share their cores with the servers.
	leaseVersions = 2
)

var nodesFigures = []score{
	{workload: nodesTitle, measure: "updates per second", higherIsBetter: true},
	{workload: nodesTitle, measure: "CPU, µs per update"},
	{workload: nodesTitle, measure: "the leader's CPU, µs per update"},
	{workload: nodesTitle, measure: "p99, ms"},
	{workload: nodesTitle, measure: "memory, MiB"},
}

// node is what an API server has cached of one node's Lease.
type node struct {
	key      string
	versions [leaseVersions]string
	renewals int
	revision int64 // 0 until the Lease exists
}

// renew writes the next version with the transaction of an API server.
func (n *node) renew(ctx context.Context, client *clientv3.Client) error {
	resp, err := client.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(n.key), "=", n.revision)).
		Then(clientv3.OpPut(n.key, n.versions[n.renewals%leaseVersions])).Else(clientv3.OpGet(n.key)).Commit()
	if err != nil {
		return err
	}
	if !resp.Succeeded {
		return fmt.Errorf("the key %s is not at revision %d", n.key, n.revision)
	}
	n.renewals, n.revision = n.renewals+1, resp.Header.Revision
	return nil
}

// runNodesScenario renews the Lease objects of all nodes in turn, while they are watched and compacted.
func runNodesScenario(ctx context.Context, t *trial) []float64 {
	nodes := make([]node, t.card.nodes)
	for n := range nodes {
		nodes[n].key = pods.LeaseKey(n)
		for version := range leaseVersions {
			nodes[n].versions[version] = string(pods.EncodeLease(n, version))
		}
	}
	at := t.connectAPIServers()
	var created atomic.Int64
	t.runAt(ctx, at, bench.Config{Clients: nodeClients, Total: len(nodes)}, func(ctx context.Context, l *bench.Load, worker int) error {
		return nodes[created.Add(1)-1].renew(ctx, l.Client(worker))
	})
	if t.err != nil {
		return nil
	}
	stop := t.watchAndCompact(ctx, at, pods.LeasePrefix)
	t.pause(ctx)
	t.resetMemoryPeaks()
	var turns [nodeClients]int
	r := t.runAt(ctx, at, bench.Config{Clients: nodeClients}, func(ctx context.Context, l *bench.Load, worker int) error {
		owned := (len(nodes) - worker + nodeClients - 1) / nodeClients
		turns[worker]++
		return nodes[worker+turns[worker]%owned*nodeClients].renew(ctx, l.Client(worker))
	})
	stop()
	return []float64{bench.PerSecond(r.Sample), r.cpuMicrosPerOp(), bench.Micros(r.LeaderCPU) / float64(r.Ops), r.p99Millis(), r.memoryMiB()}
}
