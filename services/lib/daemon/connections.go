package daemon

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/quartet-kv/quartet/services/lib/socket"
)

// connectionMetrics exports the connection limits of the process.
type connectionMetrics struct{ open, limit, refused *prometheus.Desc }

func newConnectionMetrics() connectionMetrics {
	desc := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc("quartet_connections_"+name, help, []string{"listener"}, nil)
	}
	return connectionMetrics{
		open:    desc("open", "Open accepted connections, by kind of listener."),
		limit:   desc("limit", "Maximum number of accepted connections, derived from the limit of open files."),
		refused: desc("refused_total", "Connections that were refused or closed because of the connection limit."),
	}
}

// Describe implements prometheus.Collector.
func (m connectionMetrics) Describe(ch chan<- *prometheus.Desc) {
	ch <- m.open
	ch <- m.limit
	ch <- m.refused
}

// Collect implements prometheus.Collector.
func (m connectionMetrics) Collect(ch chan<- prometheus.Metric) {
	for _, u := range socket.Usages() {
		ch <- prometheus.MustNewConstMetric(m.open, prometheus.GaugeValue, float64(u.Open), u.Kind.String())
		ch <- prometheus.MustNewConstMetric(m.limit, prometheus.GaugeValue, float64(u.Limit), u.Kind.String())
		ch <- prometheus.MustNewConstMetric(m.refused, prometheus.CounterValue, float64(u.Refused), u.Kind.String())
	}
}
