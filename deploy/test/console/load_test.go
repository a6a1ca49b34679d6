package console

import (
	"context"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/clock"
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
