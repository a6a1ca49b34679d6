package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	// The data is ten times the cache of a gateway. The hot prefixes take about half of that cache.
	hotCacheBytes                 = 8 << 20
	hotAllPrefixes, hotPrefixes   = 1000, 50
	hotPrefixKeys, hotValueBytes  = 42, 2000
	hotPutsPerSecond              = 200
	hotReadsPerSecond, hotReaders = 500, 20 // of each gateway
	// One of hotListEvery reads lists a prefix, and the others get one key.
	hotListEvery = 10
)

var hotGateways = []int{1, 4}

func hotKeysFigures() (figures []score) {
	for _, n := range hotGateways {
		title := fmt.Sprint("hot keys in ten times the cache, gateways or proxies: ", n)
		figures = append(figures, score{workload: title, measure: "members' CPU without reads, ms per second"})
		for _, what := range []string{"serializable", "linearizable"} {
			figures = append(figures,
				score{workload: title, measure: what + " reads that reach no store, %", higherIsBetter: true},
				score{workload: title, measure: "members' CPU during " + what + " reads, ms per second"})
		}
	}
	return figures
}

func hotPrefix(n int) string { return fmt.Sprintf("/hot/%04d/", n) }

func hotKey(n int) string { return fmt.Sprint(hotPrefix(n/hotPrefixKeys), n%hotPrefixKeys) }

// runHotKeysScenario reads some prefixes through each gateway at a fixed rate, while a client writes to all prefixes.
func runHotKeysScenario(ctx context.Context, t *trial) (values []float64) {
	const keys = hotAllPrefixes * hotPrefixKeys
	put := func(n int) clientv3.Op { return clientv3.OpPut(hotKey(n), randomValue(hotValueBytes)) }
	loaded := writeKeys(ctx, t, keys, put)
	t.settle(ctx, &loaded)
	writer, err := t.connect(t.cluster.Endpoints()[0])
	t.err = errors.Join(t.err, err)
	if t.err != nil {
		return nil
	}
	t.startPulse(ctx, hotPutsPerSecond, func(ctx context.Context, _ int) error {
		_, err := writer.Do(ctx, put(rand.IntN(keys)))
		return err
	})
	gateways := &bench.Target{}
	for _, n := range hotGateways {
		for t.err == nil && len(gateways.Endpoints) < n {
			var f front
			f, t.err = t.addFront(ctx, fmt.Sprint("--cache-bytes=", hotCacheBytes))
			gateways.Endpoints = append(gateways.Endpoints, f.endpoint)
		}
		readers := bench.Config{Conns: n, Clients: n * hotReaders, Rate: float64(n * hotReadsPerSecond)}
		warmUp := readers
		warmUp.Total = 10 * n * hotPrefixes * hotListEvery
		t.runAt(ctx, gateways, warmUp, readHotKeys(clientv3.WithSerializable()))
		_, idle := t.membersDuring(ctx, gateways, bench.Config{Conns: 1, Clients: 1, Total: 1}, func(ctx context.Context, _ *bench.Load, _ int) error {
			return clock.Sleep(ctx, t.card.duration)
		})
		values = append(values, idle)
		for _, read := range []operation{readHotKeys(clientv3.WithSerializable()), readHotKeys()} {
			rangesPerRead, cpu := t.membersDuring(ctx, gateways, readers, read)
			values = append(values, 100*(1-rangesPerRead), cpu)
		}
	}
	return values
}

// readHotKeys returns the operation of a reader. The hot prefixes are spread over all prefixes.
func readHotKeys(options ...clientv3.OpOption) operation {
	return func(ctx context.Context, l *bench.Load, worker int) error {
		prefix := rand.IntN(hotPrefixes) * (hotAllPrefixes / hotPrefixes)
		op, want := clientv3.OpGet(hotKey(prefix*hotPrefixKeys+rand.IntN(hotPrefixKeys)), options...), 1
		if rand.IntN(hotListEvery) == 0 {
			op, want = clientv3.OpGet(hotPrefix(prefix), append(slices.Clip(options), clientv3.WithPrefix())...), hotPrefixKeys
		}
		resp, err := l.Client(worker).Do(ctx, op)
		if err == nil && len(resp.Get().Kvs) != want {
			return fmt.Errorf("a read of %s returned %d keys instead of %d", op.KeyBytes(), len(resp.Get().Kvs), want)
		}
		return err
	}
}

// membersDuring runs a workload. It returns the ranges that the members have read for each operation, and their CPU in
// milliseconds per second.
func (t *trial) membersDuring(ctx context.Context, at *bench.Target, cfg bench.Config, op operation) (rangesPerOp, cpu float64) {
	rangesBefore, cpuBefore := t.membersRanges(ctx), t.membersCPU()
	r := t.runAt(ctx, at, cfg, op)
	cpu = bench.Micros(t.membersCPU()-cpuBefore) / 1000 / r.Took.Seconds()
	return (t.membersRanges(ctx) - rangesBefore) / float64(r.Ops), cpu
}

func (t *trial) membersRanges(ctx context.Context) (total float64) {
	for _, m := range t.cluster.Members() {
		ranges, err := scrape(ctx, m.Endpoint, "etcd_mvcc_range_total")
		t.err = errors.Join(t.err, err)
		total += ranges
	}
	return total
}

// scrape returns the value of a metric without labels.
func scrape(ctx context.Context, endpoint, name string) (float64, error) {
	body, err := httpGet(ctx, "http://"+endpoint+"/metrics")
	if err != nil {
		return 0, err
	}
	for line := range strings.SplitSeq(string(body), "\n") {
		value, found := strings.CutPrefix(line, name+" ")
		if found {
			return strconv.ParseFloat(value, 64)
		}
	}
	return 0, fmt.Errorf("%s has no metric %s", endpoint, name)
}
