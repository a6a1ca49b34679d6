package console

import (
	"context"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

func seeLoad(p *page, c *clientv3.Client) {
	ctx, cancel := context.WithCancel(p.ctx)
	var writer sync.WaitGroup
	defer writer.Wait()
	defer cancel()
	writer.Go(func() {
		for clock.Sleep(ctx, 5*time.Millisecond) == nil {
			_, _ = c.Put(ctx, "/jobs/007", "running") // failures show as missing load
		}
	})
	p.follow("#views", "Load")
	p.sees("#keys tbody", "^/jobs/007 ")
	p.sees("#clients tbody", `127.0.0.1:\d+ mostly /jobs/`)
	p.look("load")
	p.follow("#main", "Events")
	p.sees("[aria-label=Order] [aria-current]", "Events")
	p.sees("#prefixes tbody", "^/jobs/")
}

const readsPlot = ".plot:first-of-type"

// seePlots reads and writes at the last gateway, which has no console. It first waits until earlier load has left the plots.
func seePlots(p *page, cluster *harness.Cluster) {
	const readLatency = ".plot:nth-of-type(3) output"
	const writeLatency = ".plot:nth-of-type(4) output"
	const requests = ".plot:nth-of-type(5) output"
	endpoints := cluster.Endpoints()
	c, err := cluster.Client(endpoints[len(endpoints)-1])
	p.must(c, err)
	defer c.Close()
	p.follow("#views", "Overview")
	p.sees("#plots", "^Activity of the whole cluster")
	p.sees(writeLatency, "^mean –, p99 –$")
	p.sees(requests, `^\d(\.\d+)?/s$`)

	ctx, cancel := context.WithCancel(p.ctx)
	var client sync.WaitGroup
	defer client.Wait()
	defer cancel()
	client.Go(func() {
		for clock.Sleep(ctx, 5*time.Millisecond) == nil {
			_, _ = c.Put(ctx, "/jobs/007", "running") // failures show as missing load
			for range 10 {
				_, _ = c.Get(ctx, "/jobs/007", clientv3.WithSerializable())
			}
		}
	})
	p.sees(requests, `^[\d,]{2,}/s$`)
	p.sees(readsPlot+" output", `(caches|stores) [\d,]{2,}/s`) // a compact member has no cache
	p.sees(writeLatency, `^mean \S+ ms, p99 \S+ ms$`)
	p.sees(readLatency, `^mean \S+ ms, p99 \S+ ms$`)
	p.sees(".plot:nth-of-type(4):has(.dashed)", `Time to serve a write at all gateways.* ms \S+ ms 0 ms`)
}

func seeUsage(p *page) {
	p.follow("#main", "Usage")
	p.sees("#usage", "Largest prefixes")
	p.click("#refresh")
	p.sees("#versions tbody", "^/jobs/007 ")
	p.sees("#largest tbody", "^/shop/large 1 700 kB")
	p.sees(".treemap", `^/registry/pods/ \S+ MB .* /shop/`)
	p.look("usage")
	p.follow(".treemap", "/shop/")
	p.sees("#usage", "^7 keys")
	p.open("#/load?show=Usage&prefix=/j")
	p.sees(".treemap", "^keys in /jobs/ ")
	p.open("#/load?show=Usage&prefix=missing")
	p.sees("#usage", "^0 keys.*No keys have this prefix")
}
