package console

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// TestPicture follows a split cluster through a killed leader, added gateways, an engine swap and new members.
func TestPicture(t *testing.T) {
	tier.Browser.Require(t)
	t.Parallel()
	o := &observed{page: newPage(t)}
	cluster, err := harness.Start(o.ctx, harness.Options{Kind: harness.Split, Gateways: 3, Binaries: harness.NewBinaries(t.TempDir())})
	o.must(cluster, err)
	t.Cleanup(func() { cluster.Close() })
	o.cluster = cluster
	o.url = "http://" + o.freeAddress()
	o.must(nil, cluster.Terminate(o.ctx, "gatewayd-2")) // Grow copies the flags of gatewayd-1
	o.must(nil, cluster.RestartWith("gatewayd-2", "--console-listen="+o.url))
	o.must(nil, cluster.WaitReady(o.ctx))
	o.do(chromedp.EmulateViewport(1280, 800), chromedp.Navigate(o.url))
	o.sees("#health", "^Healthy")
	o.sees("#main", `^Cluster Release \S+ 3 gateways .* NATS carries the changes 3 members `)
	o.sees(".members", `^(m\d consensusd (leader term \d+|follower) stored badger · \S+ \S+ leased (primary lessor|standby) ?){3}$`)
	o.sees("#raft", "^Raft counters and details of the members$")

	stopReads := o.readAtLastGateway()
	defer stopReads()
	o.sees(".gateways", `gatewayd-3 [\d,]{2,} req/s · 1 watcher CPU \d+% of [\d.]+ cores?$`)
	o.sees(readsPlot+" output", `^caches [\d,]{2,}/s, stores 0/s$`)
	o.swapEngine()
	o.killLeader()
	stopReads()
	o.grow()
	o.seeUpgrade()
	o.mergeHistories()
}

// readAtLastGateway watches and reads one key until stop is called.
func (o *observed) readAtLastGateway() (stop func()) {
	c, err := o.cluster.Client(o.cluster.Endpoints()[2])
	o.must(c, err)
	o.must(c.Put(o.ctx, "/config", "value"))
	ctx, cancel := context.WithCancel(o.ctx)
	c.Watch(ctx, "/config")
	var reader sync.WaitGroup
	reader.Go(func() {
		defer c.Close()
		for clock.Sleep(ctx, 2*time.Millisecond) == nil {
			_, _ = c.Get(ctx, "/config") // failures show as missing load
		}
	})
	return func() {
		cancel()
		reader.Wait()
	}
}

func (o *observed) swapEngine() {
	o.must(nil, o.cluster.Terminate(o.ctx, "stored-2"))
	o.sees(".member:nth-child(2) .tile.bad", "^stored not responding$")
	o.must(nil, o.cluster.RestartWith("stored-2", "--engine=pebble"))
	o.sees(".members", "m1 .* stored badger .* m2 .* stored pebble .* m3 .* stored badger")
	o.sees("#journal", `\d\d:\d\d:\d\d m2 swapped its engine from badger to pebble .*stored of m2 is back .*stored of m2 stopped responding`)
}

func (o *observed) killLeader() {
	o.sees("#health", "^Healthy")
	n, _, err := o.cluster.Leader(o.ctx)
	o.must(n, err)
	process := fmt.Sprint("consensusd-", n)
	o.must(nil, o.cluster.Kill(o.ctx, process))
	o.sees(fmt.Sprintf(".member:nth-child(%d) .tile.bad", n), "^consensusd not responding$")
	o.sees(".members", "consensusd leader")
	o.sees("#journal", fmt.Sprintf("consensusd of m%d stopped responding", n))
	o.sees("#journal", fmt.Sprintf(`m[^%d] became the leader in term \d+`, n))
	o.sees(".members", "leased primary lessor")
	o.look("leader-killed")
	o.must(nil, o.cluster.Restart(process))
	o.sees("#journal", fmt.Sprintf("consensusd of m%d is back", n))
	o.sees("#health", "^Healthy")
}

// grow extends the cluster to five members and sixteen gateways. It then stops one gateway, and kills another.
func (o *observed) grow() {
	for _, name := range []string{"m4", "m5"} {
		o.must(o.cluster.Grow(o.ctx, false))
		o.sees("#journal", `(`+name+`|member \w+) was added as a learner`)
		o.sees("#journal", name+" became a voter")
		o.sees(".members", name+" consensusd follower stored badger")
	}
	processes := o.cluster.Processes()
	seed := processes[slices.IndexFunc(processes, func(p harness.Process) bool { return p.Name == "consensusd-1" })].Address
	for n := 6; n <= 17; n++ {
		port, err := ports.Free(1)
		o.must(port, err)
		name := fmt.Sprint("quartet-tutorial-gatewayd-", n)
		o.must(nil, o.cluster.Add(name, "gatewayd", "--name="+name, "--client-listen="+ports.Loopback(port), "--consensus="+seed))
	}
	o.sees(".gateways", `^(\S+ \S+ req/s · \d watchers? CPU \d+% of [\d.]+ cores? ?){17}$`)
	o.sees("#journal", `gateway quartet-tutorial-gatewayd-\d+ started`)
	o.must(nil, o.cluster.Terminate(o.ctx, "quartet-tutorial-gatewayd-17"))
	o.must(nil, o.cluster.Kill(o.ctx, "gatewayd-3"))
	o.sees("#journal", "gateway quartet-tutorial-gatewayd-17 stopped")
	o.sees("#journal", "gateway gatewayd-3 stopped responding")
	o.sees(".gateways .tile.bad", "^gatewayd-3 not responding$")
	o.sees("#picture", " 16 gateways .* 5 members ")
	o.look("five-members")
}

// seeUpgrade draws the cluster as if one store were old and lagging, as if one gateway reported no CPU, and as if it had no quorum.
func (o *observed) seeUpgrade() {
	o.open("#/none")
	o.sees("#main", "does not exist")
	draw := func(change string) {
		run(o.page, chromedp.Evaluate[bool](`Promise.all([import('./picture.js'), import('./cluster.js')]).then(([{ picture }, { status }]) => {
			const cluster = structuredClone(status.cluster);`+change+`
			main.replaceChildren(Object.assign(document.createElement('section'), { id: 'picture', className: 'card' }))
			main.firstChild.append(...picture(cluster).flat().filter(Boolean))
		}), true`))
	}
	draw(`Object.assign(cluster.members.find(m => m.name === 'm1').daemons[1], { release: '0.9.0', trouble: '<i>behind' })`)
	o.sees("#picture", `^Cluster Mixed releases: 0\.9\.0, \S+ `)
	o.sees(".member", `^m1 consensusd .*\d\.\d+\.\d\S* stored .* <i>behind 0\.9\.0 leased .* \d\.\d+\.\d\S*$`)
	o.look("upgrade")
	draw(`cluster.gateways = cluster.gateways.filter(g => ['gatewayd-1', 'gatewayd-2'].includes(g.name))
		cluster.outages = []
		cluster.gateways.forEach(g => { g.cpu = g.name === 'gatewayd-1' ? { utilization: 0.25, limit_cores: 0.1 } : undefined })`)
	o.sees(".gateways", `^gatewayd-1 .* CPU 25% of 0\.1 cores gatewayd-2 .* watchers?$`)
	widths := run(o.page, chromedp.Evaluate[string](`[...main.querySelectorAll('.gateways .bar span')].map(bar => bar.style.width).join()`))
	if widths != "25%" {
		o.t.Errorf("the bars have the widths %q, want only one of 25%%", widths)
	}
	draw(`cluster.findings.push({ name: 'quorum' }); cluster.gateways.forEach(g => { g.nats = 'nats:4222' })`)
	o.sees("#nats .tile.warn", "^NATS unknown without a quorum$")
}

// mergeHistories gives the page the responses of several gateways, as a balancer does. The third gateway is new.
func (o *observed) mergeHistories() {
	run(o.page, chromedp.Evaluate[bool](`import('./cluster.js').then(({ mergeEvents, mergeSamples }) => {
		const samples = [[20, 30], [12, 22, 32], [], [41], [20, 30, 40, 50]].map(all => all.map(Unix => ({ Unix })))
		const events = [{ 2: 'down', 6: 'up' }, { 5: 'down', 15: 'up' }, {}, { 2: 'down', 6: 'up', 20: 'down' }]
			.map(all => Object.entries(all).map(([at, State]) => ({ Unix: Number(at), Subject: 'nats', State })))
		main.textContent = samples.reduce(mergeSamples, []).map(s => s.Unix) + ' ' + events.reduce(mergeEvents, []).map(e => e.State + e.Unix)
	}), true`))
	o.sees("#main", "^12,20,30,32,41,50 down2,up6,down20$")
}
