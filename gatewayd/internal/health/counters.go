package health

import "github.com/prometheus/client_golang/prometheus"

// Counters count health checks under etcd's names.
type Counters struct {
	succeeded, failed prometheus.Counter
	last              *prometheus.GaugeVec
	checks            *prometheus.CounterVec
}

// NewCounters registers the counters.
func NewCounters(r prometheus.Registerer) *Counters {
	opts := func(name, help string) prometheus.Opts {
		return prometheus.Opts{Namespace: "etcd", Subsystem: "server", Name: name, Help: help}
	}
	m := &Counters{
		succeeded: prometheus.NewCounter(prometheus.CounterOpts(opts("health_success", "Successful requests to /health."))),
		failed:    prometheus.NewCounter(prometheus.CounterOpts(opts("health_failures", "Failed requests to /health."))),
		last:      prometheus.NewGaugeVec(prometheus.GaugeOpts(opts("healthcheck", "Last result of each check of /livez and /readyz: 1 for success, 0 for failure.")), []string{"type", "name"}),
		checks:    prometheus.NewCounterVec(prometheus.CounterOpts(opts("healthchecks_total", "Runs of each check of /livez and /readyz, by result.")), []string{"type", "name", "status"}),
	}
	r.MustRegister(m.succeeded, m.failed, m.last, m.checks)
	return m
}

// Count implements httpapi.Checker.
func (m *Counters) Count(kind, name string, ok bool) {
	switch {
	case name == "" && ok: // /health itself
		m.succeeded.Inc()
	case name == "":
		m.failed.Inc()
	case ok:
		m.last.WithLabelValues(kind, name).Set(1)
		m.checks.WithLabelValues(kind, name, "success").Inc()
	default:
		m.last.WithLabelValues(kind, name).Set(0)
		m.checks.WithLabelValues(kind, name, "error").Inc()
	}
}
