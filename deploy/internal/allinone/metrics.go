package allinone

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/quartet-kv/quartet/services/lib/daemon"
)

// gatherer returns what /metrics of gateway i, counted from 0, serves: the gateway's own metrics and
// those of its member. Members without a gateway are distributed over the gateways, so that a scrape
// of all gateways finds each of them once. They contribute only Quartet's metrics, because etcd's
// describe one member per endpoint.
func (u *up) gatherer(i int, gateway prometheus.Gatherer) prometheus.Gatherer {
	all := prometheus.Gatherers{gateway, daemon.WithEtcdNames(u.registries[i%u.Members])}
	for other := i + len(u.ClientAddrs); other < u.Members; other += len(u.ClientAddrs) {
		all = append(all, onlyQuartetMetrics(u.registries[other]))
	}
	return all
}

func onlyQuartetMetrics(g prometheus.Gatherer) prometheus.Gatherer {
	return prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, err := g.Gather()
		return slices.DeleteFunc(families, func(f *dto.MetricFamily) bool { return !daemon.IsQuartetMetric(f.GetName()) }), err
	})
}
