package console

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/clock"
)

// Samples are kept for an hour. The first come faster, so that plots have a line soon
// after the start.
const (
	sampleFirst = 500 * time.Millisecond
	sampleEvery = 10 * time.Second
	samplesKept = time.Hour
)

// sample is one point of the plots.
type sample struct {
	Unix int64
	// Writes are the cluster's revisions a second since the sample before, Requests the
	// gateway's calls.
	Writes, Requests float64
	// ReadMillis is how long a linearizable read took.
	ReadMillis float64
	// WriteMillis is the mean latency of the writes at this gateway. It is omitted if there were none, because the
	// sampler does not write.
	WriteMillis float64 `json:",omitzero"`
	// Behind is how many entries the slowest store lags.
	Behind uint64
}

// reading is what is seen at one moment; two in a row make a sample.
type reading struct {
	at       time.Time
	cluster  *gatewaypb.Cluster
	requests float64
	read     time.Duration
	written  Written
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

// Run samples until ctx ends, and returns ctx's error.
func (c *Console) Run(ctx context.Context) error {
	for pauses := clock.NewBackoff(sampleFirst, sampleEvery); pauses.Wait(ctx) == nil; {
		read := c.timeRead(ctx)
		if now, err := c.Overview.Get(ctx, &gatewaypb.GetRequest{}); err == nil && now.Revision > 0 {
			c.samples.add(reading{time.Now(), now, c.Requests(), read, c.Written()})
		}
	}
	return ctx.Err()
}

// timeRead is askMax for a read that fails: that must not look like a fast one.
func (c *Console) timeRead(ctx context.Context) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	begun := time.Now()
	if c.Read(ctx) != nil {
		return askMax
	}
	return time.Since(begun)
}

func (s *samples) add(now reading) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.last
	if s.last = now; before.cluster == nil {
		return
	}
	seconds := now.at.Sub(before.at).Seconds()
	one := sample{
		Unix:       now.at.Unix(),
		Writes:     float64(max(0, now.cluster.Revision-before.cluster.Revision)) / seconds,
		Requests:   (now.requests - before.requests) / seconds,
		ReadMillis: now.read.Seconds() * 1000,
	}
	if n := now.written.Count - before.written.Count; n > 0 {
		one.WriteMillis = (now.written.Took - before.written.Took).Seconds() * 1000 / float64(n)
	}
	for _, m := range now.cluster.Members {
		if m.Applied > 0 { // its store answers
			one.Behind = max(one.Behind, m.Behind)
		}
	}
	oldest := now.at.Add(-samplesKept).Unix()
	s.list = slices.DeleteFunc(append(s.list, one), func(x sample) bool { return x.Unix < oldest })
}
