package gatewayd

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quartet-kv/quartet/gatewayd/internal/overview"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/bus/nats"
)

// unreachableNATS returns a function that names the NATS servers of a subscriber while it reaches none of them.
func unreachableNATS(s bus.Subscriber) func() string {
	b, ok := s.(*nats.Bus)
	if !ok {
		return func() string { return "" }
	}
	return b.Unreachable
}

// outageMetric reports the processes whose failure Prometheus cannot see. NATS is no target, and a dead gateway drops
// out of service discovery.
type outageMetric struct {
	overview *overview.Server
	desc     *prometheus.Desc
}

func newOutageMetric(o *overview.Server) outageMetric {
	const help = "1 for each separate gateway that has stopped reporting within the last 10 minutes, and for NATS while a gateway cannot reach it."
	return outageMetric{o, prometheus.NewDesc("quartet_gatewayd_outage", help, []string{"process", "name"}, nil)}
}

// Describe implements prometheus.Collector.
func (m outageMetric) Describe(out chan<- *prometheus.Desc) { out <- m.desc }

// Collect implements prometheus.Collector.
func (m outageMetric) Collect(out chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), scrapeMax)
	defer cancel()
	for _, o := range m.overview.Outages(ctx) {
		out <- prometheus.MustNewConstMetric(m.desc, prometheus.GaugeValue, 1, o.Process, o.Name)
	}
}
