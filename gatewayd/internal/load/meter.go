package load

import (
	"context"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/gatewayd/internal/request"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

// Longer keys, and longer names of users and clients, are cut and end with cutMark.
const (
	keyBytesMax  = 256
	nameBytesMax = 96
	cutMark      = "…"
)

// Meter measures the load of one gateway. It is safe for concurrent use, and its zero value is ready.
type Meter struct {
	mu      sync.Mutex
	current reservoir
	latency gatewaypb.Latency
}

// Observe is a request.Observer. It attributes a transaction to the key of its first operation.
// A transaction with a write in either branch counts as a write. The polls of a backup do not count.
func (m *Meter) Observe(r *request.Record) {
	if r.IsPoll() {
		return
	}
	var first request.Op
	var writes bool
	for op := range r.Ops {
		if first.Kind == "" {
			first = op
		}
		writes = op.Writes()
		if writes {
			break
		}
	}
	Caller{m, r}.Request(first.Key, first.RangeEnd, r.RequestBytes+r.ResponseBytes)
	if first.Kind != "" {
		m.addLatency(writes, r.Took()-r.Spent(request.Send))
	}
}

func (m *Meter) addLatency(writes bool, took time.Duration) {
	bucket := int(math.Ceil(bucketsPerDoubling * math.Log2(max(1, took.Seconds()*1e6))))
	m.mu.Lock()
	defer m.mu.Unlock()
	if writes {
		m.latency.Writes++
		m.latency.WriteBuckets = addCounts(m.latency.WriteBuckets, bucket, 1)
		m.latency.WriteSeconds += took.Seconds()
	} else {
		m.latency.Reads++
		m.latency.ReadBuckets = addCounts(m.latency.ReadBuckets, bucket, 1)
		m.latency.ReadSeconds += took.Seconds()
	}
}

// addCounts adds counts to a histogram from the bucket first onwards, and returns the histogram.
func addCounts(buckets []int64, first int, counts ...int64) []int64 {
	buckets = append(buckets, make([]int64, max(0, first+len(counts)-len(buckets)))...)
	for i, n := range counts {
		buckets[first+i] += n
	}
	return buckets
}

// P99Millis returns an upper bound of the 99th percentile, or 0 if the histogram has less than 99 % of the requests.
func P99Millis(buckets []int64, requests int64) float64 {
	var counted int64
	for i, n := range buckets {
		counted += n
		if 100*counted >= 99*requests {
			return math.Exp2(float64(i)/bucketsPerDoubling) / 1000
		}
	}
	return 0
}

// take ends a period, and returns its samples and its latency.
func (m *Meter) take() *gatewaypb.LoadPeriod {
	m.mu.Lock()
	ended := m.current
	m.current = reservoir{samples: make([]sample, 0, len(ended.samples))}
	latency := proto.CloneOf(&m.latency)
	m.latency.Reset()
	m.mu.Unlock()
	samples := make([]*gatewaypb.LoadSample, len(ended.samples))
	for i, s := range ended.finish() {
		samples[i] = &gatewaypb.LoadSample{
			Client: s.client, User: s.user, Scope: s.scope, Key: []byte(s.key), Probability: s.probability,
			Requests: s.amount[byRequests], Bytes: s.amount[byBytes], Events: s.amount[byEvents],
		}
	}
	return &gatewaypb.LoadPeriod{Samples: samples, Latency: latency}
}

// Caller counts the load of one RPC. The zero Caller counts nothing.
type Caller struct {
	meter  *Meter
	record *request.Record
}

// Caller returns the Caller for the RPC of ctx. m may be nil.
func (m *Meter) Caller(ctx context.Context) Caller {
	if r := request.Of(ctx); m != nil && r != nil {
		return Caller{m, r}
	}
	return Caller{}
}

// Request counts a request for a key or a range. Both are nil for a request without keys.
func (c Caller) Request(key, rangeEnd []byte, bytes int) {
	c.count(key, rangeEnd, &amount{byRequests: 1, byBytes: float64(bytes)})
}

// Events counts a watch response with events of a key or a range.
func (c Caller) Events(key, rangeEnd []byte, events, bytes int) {
	c.count(key, rangeEnd, &amount{byEvents: float64(events), byBytes: float64(bytes)})
}

func (c Caller) count(key, rangeEnd []byte, a *amount) {
	if c.meter == nil {
		return
	}
	draw := 1 - rand.Float64()
	c.meter.mu.Lock()
	defer c.meter.mu.Unlock()
	r := &c.meter.current
	r.total.add(a)
	if r.admits(a, draw) {
		scope, name := scopeOf(key, rangeEnd)
		r.insert(sample{client: cutName(c.record.Client), user: cutName(c.record.User()), scope: scope, key: cutKey(name), amount: *a, draw: draw})
	}
}

// LateWatcher describes a watcher of the caller.
func (c Caller) LateWatcher(key, rangeEnd []byte, behind int64, blocked bool) *gatewaypb.LateWatcher {
	w := &gatewaypb.LateWatcher{Key: []byte(cutKey(key)), RangeEnd: []byte(cutKey(rangeEnd)), RevisionsBehind: behind, Blocked: blocked}
	if c.record != nil {
		w.Client, w.User = cutName(c.record.Client), cutName(c.record.User())
	}
	return w
}

// scopeOf returns the key, or the prefix that all keys of a range share. So all pages of a list have the same prefix.
func scopeOf(key, end []byte) (gatewaypb.LoadSample_Scope, []byte) {
	switch {
	case len(key) == 0 && len(end) == 0:
		return gatewaypb.LoadSample_NONE, nil
	case len(end) == 0:
		return gatewaypb.LoadSample_KEY, key
	case string(end) == "\x00":
		return gatewaypb.LoadSample_PREFIX, nil
	}
	n := 0
	for n < min(len(key), len(end), keyBytesMax+1) && key[n] == end[n] {
		n++
	}
	if n == len(end)-1 && n < len(key) && key[n]+1 == end[n] {
		n++
	}
	return gatewaypb.LoadSample_PREFIX, key[:n]
}

func cutKey(key []byte) string {
	if len(key) > keyBytesMax {
		return string(key[:keyBytesMax]) + cutMark
	}
	return string(key)
}

// cutName returns valid UTF-8, which protobuf requires of a string.
func cutName(name string) string {
	if len(name) > nameBytesMax {
		name = name[:nameBytesMax] + cutMark
	}
	return strings.ToValidUTF8(name, "?")
}
