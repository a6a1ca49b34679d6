package gatewayd

import "github.com/prometheus/client_golang/prometheus"

// registerMetrics exposes what the gateway knows at the time of a scrape. Calls
// are counted by internal/rpc, watchers by internal/watch, commands by
// services/session.
func registerMetrics(r prometheus.Registerer, f *face) {
	gauge := func(name, help string, value func() float64) {
		r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Namespace: "quartet", Subsystem: "gatewayd", Name: name, Help: help}, value))
	}
	counter := func(name, help string, value func() float64) {
		r.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Namespace: "quartet", Subsystem: "gatewayd", Name: name, Help: help}, value))
	}
	gauge("floor_revision", "Highest revision that the gateway has returned to a client.", func() float64 { return float64(f.edge.Floor.Revision()) })
	gauge("floor_term", "Highest Raft term that the gateway has observed.", func() float64 { return float64(f.edge.Floor.RaiseTerm(0)) })
	gauge("quorum_healthy", "1 if the gateway's health check reaches a quorum, otherwise 0.", func() float64 {
		if f.quorate.Load() {
			return 1
		}
		return 0
	})
	gauge("ejected_stores", "Stores that the gateway avoids because they are down, unresponsive or lagging.", func() (n float64) {
		for _, m := range f.directory.View().Members {
			n += oneIf(m.StoreEjected)
		}
		return n
	})
	counter("bus_pulls_total", "Times that the gateway fetched batches from a store because the change feed did not deliver them.", func() float64 { return float64(f.news.Pulls()) })
	if f.cache != nil {
		counter("cache_hits_total", "Ranges served from the gateway's cache. Absent if the cache is disabled.", func() float64 { return float64(f.cache.Stats().Hits) })
		counter("cache_misses_total", "Ranges that the cache could not serve and a store served instead. Absent if the cache is disabled.", func() float64 { return float64(f.cache.Stats().Misses) })
		gauge("cache_bytes", "Memory used by the gateway's cache. Absent if the cache is disabled.", func() float64 { return float64(f.cache.Stats().Bytes) })
		gauge("cache_lag_revisions", "Revisions by which the cache lags behind the highest revision returned to a client. Absent if the cache is disabled.", func() float64 {
			return float64(max(0, f.edge.Floor.Revision()-f.cache.Stats().Revision))
		})
		gauge("cache_complete", "1 if the cache holds all of its keys within --cache-bytes, otherwise 0. Absent if the cache is disabled.", func() float64 { return oneIf(f.cache.Stats().Complete) })
		gauge("cache_ready", "1 once the cache has finished loading, otherwise 0. Absent if the cache is disabled.", func() float64 { return oneIf(f.cache.Stats().Ready) })
	}
	r.MustRegister(&memberMetrics{f: f})
	counter("keepalive_batches_total", "Batches of lease keep-alives sent to the primary lessor.", func() float64 { return float64(f.renewer.Batches()) })
}

// healthMetrics count health checks under etcd's names.
type healthMetrics struct {
	succeeded, failed prometheus.Counter
	last              *prometheus.GaugeVec
	checks            *prometheus.CounterVec
}

func newHealthMetrics(r prometheus.Registerer) *healthMetrics {
	opts := func(name, help string) prometheus.Opts {
		return prometheus.Opts{Namespace: "etcd", Subsystem: "server", Name: name, Help: help}
	}
	m := &healthMetrics{
		succeeded: prometheus.NewCounter(prometheus.CounterOpts(opts("health_success", "Successful requests to /health."))),
		failed:    prometheus.NewCounter(prometheus.CounterOpts(opts("health_failures", "Failed requests to /health."))),
		last:      prometheus.NewGaugeVec(prometheus.GaugeOpts(opts("healthcheck", "Last result of each check of /livez and /readyz: 1 for success, 0 for failure.")), []string{"type", "name"}),
		checks:    prometheus.NewCounterVec(prometheus.CounterOpts(opts("healthchecks_total", "Runs of each check of /livez and /readyz, by result.")), []string{"type", "name", "status"}),
	}
	r.MustRegister(m.succeeded, m.failed, m.last, m.checks)
	return m
}

func (m *healthMetrics) count(kind, name string, ok bool) {
	status, value, total := "success", 1.0, m.succeeded
	if !ok {
		status, value, total = "error", 0, m.failed
	}
	if name == "" { // /health itself
		total.Inc()
		return
	}
	m.last.WithLabelValues(kind, name).Set(value)
	m.checks.WithLabelValues(kind, name, status).Inc()
}

// sum adds up every series of a counter or a gauge.
func sum(g prometheus.Gatherer, name string) (total float64) {
	families, _ := g.Gather() // what could be gathered is there in any case
	for _, family := range families {
		if family.GetName() != name {
			continue
		}
		for _, m := range family.Metric {
			total += m.GetCounter().GetValue() + m.GetGauge().GetValue()
		}
	}
	return total
}
