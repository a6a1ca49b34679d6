package console

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/load"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// Samples are kept for an hour. The first come faster, so that plots have a line soon
// after the start.
const (
	sampleFirst = 500 * time.Millisecond
	sampleEvery = 10 * time.Second
	samplesKept = time.Hour
	// pausePerGateway lengthens the pause in a large cluster. Each sample reads the reports of all gateways, and every
	// gateway may have a console. With a fixed pause, idle traffic would grow with the square of the gateways.
	pausePerGateway = time.Second
)

// sample is one point of the plots. It describes the whole cluster.
type sample struct {
	Unix int64
	// Writes is the rate of new revisions since the previous sample. Requests is the recent rate at all gateways.
	Writes, Requests float64
	// CacheReads and StoreReads are the recent rates of the reads that the gateways serve from their caches, and from the stores.
	CacheReads, StoreReads float64
	// These are the means and the 99th percentiles of the recent latencies at all gateways. Unknown values are omitted.
	ReadMillis, WriteMillis, ReadP99Millis, WriteP99Millis float64 `json:",omitzero"`
	// Behind is how many entries the slowest store lags.
	Behind uint64
}

// reading is a summary of the cluster, and its time.
type reading struct {
	at      time.Time
	cluster *gatewaypb.Cluster
}

type samples struct {
	mu   sync.Mutex
	list []sample
	last reading
}

func (s *samples) all() []sample {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]sample(nil), s.list...)
}

// Run collects samples and events until ctx ends, and returns ctx's error.
func (c *Console) Run(ctx context.Context) error {
	pauses := clock.NewBackoff(sampleFirst, sampleEvery)
	for pauses.Wait(ctx) == nil {
		now, _ := c.Overview.Get(ctx, &gatewaypb.GetRequest{}) // a failure leaves out this sample
		c.journal.observe(now)
		if now.GetRevision() > 0 {
			c.samples.add(reading{time.Now(), now})
			_ = clock.Sleep(ctx, time.Duration(len(now.Gateways))*pausePerGateway-sampleEvery) // Wait reports the end of ctx
		}
	}
	return ctx.Err()
}

func (s *samples) add(now reading) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.last
	s.last = now
	if before.cluster == nil {
		return
	}
	seconds := now.at.Sub(before.at).Seconds()
	one := sample{Unix: now.at.Unix(), Writes: float64(max(0, now.cluster.Revision-before.cluster.Revision)) / seconds}
	var loads []*gatewaypb.GatewayLoad
	for _, g := range now.cluster.Gateways {
		one.Requests += g.Load.GetRequests()
		one.CacheReads += g.Load.GetCache().GetHits()
		one.StoreReads += g.Load.GetStoreReads()
		loads = append(loads, g.Load)
	}
	latency := load.TotalLatency(loads)
	one.ReadMillis = 1000 * latency.ReadSeconds / float64(max(latency.Reads, 1))
	one.WriteMillis = 1000 * latency.WriteSeconds / float64(max(latency.Writes, 1))
	one.ReadP99Millis = load.P99Millis(latency.ReadBuckets, latency.Reads)
	one.WriteP99Millis = load.P99Millis(latency.WriteBuckets, latency.Writes)
	for _, m := range now.cluster.Members {
		if m.Applied > 0 { // its store answers
			one.Behind = max(one.Behind, m.Behind)
		}
	}
	oldest := now.at.Add(-samplesKept).Unix()
	s.list = slices.DeleteFunc(append(s.list, one), func(x sample) bool { return x.Unix < oldest })
}
