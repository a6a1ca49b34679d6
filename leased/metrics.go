package leased

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/quartet-kv/quartet/leased/internal/lessor"
)

// newMetrics makes the daemon's metrics; a nil registerer keeps them to itself.
func newMetrics(r prometheus.Registerer) lessor.Metrics {
	gauge := func(name, help string) prometheus.Gauge {
		g := prometheus.NewGauge(prometheus.GaugeOpts{Name: "quartet_leased_" + name, Help: help})
		if r != nil {
			r.MustRegister(g)
		}
		return g
	}
	counter := func(name, help string) prometheus.Counter {
		c := prometheus.NewCounter(prometheus.CounterOpts{Name: "quartet_leased_" + name, Help: help})
		if r != nil {
			r.MustRegister(c)
		}
		return c
	}
	// One second to three months, as etcd's.
	ttls := prometheus.NewHistogram(prometheus.HistogramOpts{
		Name: "quartet_leased_ttl_seconds", Help: "TTLs of granted leases.", Buckets: prometheus.ExponentialBuckets(1, 2, 24),
	})
	if r != nil {
		r.MustRegister(ttls)
	}
	return lessor.Metrics{
		TTLs:        ttls,
		Granted:     counter("granted_leases_total", "Leases granted."),
		Revoked:     counter("revoked_leases_total", "Leases that were revoked by clients or expired."),
		Checkpoints: counter("checkpointed_leases_total", "Leases whose remaining TTL this lessor proposed in checkpoints."),
		Leases:      gauge("leases", "Existing leases."),
		Primary:     gauge("is_primary", "1 if this lessor is the primary, otherwise 0."),
		Claims:      counter("claims_total", "Attempts of this lessor to become the primary."),
		Renewals:    counter("renewals_total", "Lease renewals that this lessor served as the primary."),
		Expired:     counter("expired_leases_total", "Leases whose expiry this lessor proposed."),
	}
}
