package load

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

// keyErrorMax requires about 16 samples of a listed key, unless its load is exact. Among a million equally busy keys,
// the few that were sampled would otherwise look hot.
const keyErrorMax = 0.25

// summarize builds a report from the periods of each gateway. Every gateway has at least one period.
func summarize(gateways map[string][]*gatewaypb.LoadPeriod, m measure, limit int) *gatewaypb.LoadReport {
	report := &gatewaypb.LoadReport{Gateways: slices.Sorted(maps.Keys(gateways))}
	var all group
	var late []*gatewaypb.LateWatcher
	for _, name := range report.Gateways {
		periods := gateways[name]
		samples, seconds := perSecond(periods)
		all.add(samples...)
		report.GatewayLoads = append(report.GatewayLoads, Totals(name, periods))
		report.Seconds = max(report.Seconds, seconds)
		for _, w := range periods[len(periods)-1].LateWatchers {
			w.Gateway, late = name, append(late, w)
		}
	}
	slices.SortStableFunc(late, func(a, b *gatewaypb.LateWatcher) int { return cmp.Compare(b.RevisionsBehind, a.RevisionsBehind) })
	report.Total, report.LateWatchers = all.rates(), late[:min(len(late), limit)]

	list := func(groups []*group, describe func(*group) *gatewaypb.Rates) (rates []*gatewaypb.Rates) {
		for _, g := range busiest(groups, m, limit) {
			rates = append(rates, describe(g))
		}
		return rates
	}
	report.Prefixes = list(prefixes(all.samples, m), (*group).rates)
	report.Keys = list(keys(all.samples, m), (*group).rates)
	report.Users = list(users(all.samples, m), (*group).rates)
	report.Clients = list(clients(all.samples, m), func(g *group) *gatewaypb.Rates { return describeClient(g, m) })
	return report
}

// Totals combines the counts of a gateway's last period with the rates and the latency of all periods. It returns nil without a period.
func Totals(name string, periods []*gatewaypb.LoadPeriod) *gatewaypb.GatewayLoad {
	if len(periods) == 0 {
		return nil
	}
	samples, seconds := perSecond(periods)
	last := periods[len(periods)-1]
	var total amount
	for _, s := range samples {
		total.add(&s.amount)
	}
	load := &gatewaypb.GatewayLoad{
		Name: name, Connections: last.Connections, Watchers: last.Watchers, Requests: total[byRequests], Bytes: total[byBytes], Events: total[byEvents],
		Cache: cacheLoad(periods), Latency: TotalLatency(periods),
	}
	load.StoreReads = load.Cache.GetMisses()
	if load.Cache == nil {
		load.StoreReads = float64(load.Latency.Reads) / seconds
	}
	return load
}

// TotalLatency adds up the latencies of periods or of gateways.
func TotalLatency[P interface{ GetLatency() *gatewaypb.Latency }](parts []P) *gatewaypb.Latency {
	total := &gatewaypb.Latency{}
	for _, part := range parts {
		l := part.GetLatency()
		total.Reads += l.GetReads()
		total.ReadSeconds += l.GetReadSeconds()
		total.Writes += l.GetWrites()
		total.WriteSeconds += l.GetWriteSeconds()
		total.ReadBuckets = addCounts(total.ReadBuckets, 0, l.GetReadBuckets()...)
		total.WriteBuckets = addCounts(total.WriteBuckets, 0, l.GetWriteBuckets()...)
	}
	return total
}

// cacheLoad returns the latest state of a gateway's cache with the rates of all periods, or nil.
func cacheLoad(periods []*gatewaypb.LoadPeriod) *gatewaypb.CacheLoad {
	load := proto.CloneOf(periods[len(periods)-1].Cache)
	if load == nil {
		return nil
	}
	var hits, misses, seconds float64
	for _, p := range periods {
		hits += p.Cache.GetHits()
		misses += p.Cache.GetMisses()
		seconds += p.Seconds
	}
	seconds = max(seconds, period.Seconds())
	load.Hits, load.Misses = hits/seconds, misses/seconds
	return load
}

// perSecond returns the samples of one gateway as rates, and the duration of its periods.
func perSecond(periods []*gatewaypb.LoadPeriod) (samples []*sample, seconds float64) {
	for _, p := range periods {
		seconds += p.Seconds
	}
	seconds = max(seconds, period.Seconds()) // the first period of a gateway is only an instant
	for _, p := range periods {
		for _, s := range p.Samples {
			samples = append(samples, &sample{
				client: s.Client, user: s.User, scope: s.Scope, key: string(s.Key), probability: s.Probability,
				amount: amount{byRequests: s.Requests / seconds, byBytes: s.Bytes / seconds, byEvents: s.Events / seconds},
			})
		}
	}
	return samples, seconds
}

func keys(samples []*sample, m measure) []*group {
	samples = slices.DeleteFunc(slices.Clone(samples), func(s *sample) bool { return s.scope != gatewaypb.LoadSample_KEY })
	groups := groupBy(samples, m, func(s *sample) string { return s.key })
	return slices.DeleteFunc(groups, func(g *group) bool { return g.amount[m] == 0 || g.relativeError(m) > keyErrorMax })
}

func users(samples []*sample, m measure) []*group {
	return groupBy(samples, m, func(s *sample) string { return s.user })
}

// clients returns the connections that stand out on their host, and the other connections of each host as "host:*".
func clients(samples []*sample, m measure) (found []*group) {
	hostOf := func(s *sample) string { return s.client[:strings.LastIndex(s.client, ":")+1] + "*" }
	for _, host := range groupBy(samples, m, hostOf) {
		connections, rest := host.split(m, shareMin, func(s *sample) string { return s.client })
		found = append(append(found, connections...), rest)
	}
	return found
}

func describeClient(client *group, m measure) *gatewaypb.Rates {
	rates := client.rates()
	rates.User = users(client.samples, m)[0].name
	for _, prefix := range busiest(prefixes(client.samples, m), m, 1) {
		rates.BusiestPrefix = []byte(prefix.name)
	}
	return rates
}
