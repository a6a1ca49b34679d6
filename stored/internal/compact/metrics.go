package compact

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Metrics time compactions, with etcd's names and buckets.
type Metrics struct {
	apply, step, total prometheus.Observer
	last               prometheus.Gauge
}

// NewMetrics registers the metrics with r.
func NewMetrics(r prometheus.Registerer) *Metrics {
	const prefix = "etcd_debugging_mvcc_"
	histogram := func(name, help string, first float64, buckets int) prometheus.Observer {
		return promauto.With(r).NewHistogram(prometheus.HistogramOpts{
			Name: prefix + name + "_duration_milliseconds", Help: help, Buckets: prometheus.ExponentialBuckets(first, 2, buckets),
		})
	}
	last := promauto.With(r).NewGauge(prometheus.GaugeOpts{
		Name: prefix + "db_compaction_last", Help: "Unix time at which the last compaction finished; 0 if there was none since the start.",
	})
	return &Metrics{
		apply: histogram("index_compaction_pause", "Time to apply a compaction request, during which writes wait.", 0.5, 14),
		step:  histogram("db_compaction_pause", "Time of one step of the removal of compacted versions, during which checkpoints wait.", 1, 13),
		total: histogram("db_compaction_total", "Time to remove the versions of one compaction, without the rewrite of segments.", 100, 14),
		last:  last,
	}
}

// Applied records the time that the state machine took for a compaction request.
func (m *Metrics) Applied(took time.Duration) { m.apply.Observe(milliseconds(took)) }

// timeSteps wraps a function that is called after each step of a purge. Its own time does not count.
func (m *Metrics) timeSteps(proceed func() error) func() error {
	start := time.Now()
	return func() error {
		m.step.Observe(milliseconds(time.Since(start)))
		err := proceed()
		start = time.Now()
		return err
	}
}

func (m *Metrics) finished(took time.Duration) {
	m.total.Observe(milliseconds(took))
	m.last.SetToCurrentTime()
}

func milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
