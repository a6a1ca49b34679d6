package watch

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// metrics are the service's, and those of etcd's that count the same.
type metrics struct {
	streams, ringBytes, ringRevisions prometheus.Gauge
	watchers                          [stateCount]prometheus.Gauge
	events, refused, gaps             prometheus.Counter
	historyReads, historyFailures     prometheus.Counter

	etcdStreams, etcdWatchers, etcdSlow prometheus.Gauge
	etcdEvents                          prometheus.Counter

	pending atomic.Int64 // events in outboxes
}

func newMetrics(r prometheus.Registerer) *metrics {
	f := promauto.With(r) // a nil Registerer registers nothing
	gauge := func(name, help string) prometheus.Gauge {
		return f.NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
	}
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	m := &metrics{
		streams:         gauge("quartet_gatewayd_watch_streams", "Open watch streams."),
		ringBytes:       gauge("quartet_gatewayd_watch_ring_bytes", "Size of the recent events that are kept in memory for watchers."),
		ringRevisions:   gauge("quartet_gatewayd_watch_ring_revisions", "Recent revisions that are kept in memory for watchers."),
		events:          counter("quartet_gatewayd_watch_events_total", "Events queued for watchers."),
		refused:         counter("quartet_gatewayd_watch_refused_total", "Times that a watcher was paused because its client's send queue was full."),
		gaps:            counter("quartet_gatewayd_watch_gaps_total", "Gaps in the change feed that made watchers catch up from a store's history."),
		historyReads:    counter("quartet_gatewayd_watch_history_reads_total", "Requests to a store for the event history."),
		historyFailures: counter("quartet_gatewayd_watch_history_failures_total", "Requests for the event history that failed and were retried."),

		etcdStreams:  gauge("etcd_debugging_mvcc_watch_stream_total", "Open watch streams."),
		etcdWatchers: gauge("etcd_debugging_mvcc_watcher_total", "Active watchers."),
		etcdSlow:     gauge("etcd_debugging_mvcc_slow_watcher_total", "Watchers that are behind the current revision."),
		etcdEvents:   counter("etcd_debugging_mvcc_events_total", "Events queued for watchers."),
	}
	byState := f.NewGaugeVec(prometheus.GaugeOpts{Name: "quartet_gatewayd_watch_watchers", Help: "Watchers by state: synced (up to date), unsynced (behind), reading (catching up from history) or victim (send queue full)."}, []string{"state"})
	for s, name := range [stateCount]string{synced: "synced", unsynced: "unsynced", reading: "reading", victim: "victim"} {
		if name != "" {
			m.watchers[s] = byState.WithLabelValues(name)
		}
	}
	f.NewGaugeFunc(prometheus.GaugeOpts{Name: "etcd_debugging_mvcc_pending_events_total", Help: "Queued events that have not been sent yet."},
		func() float64 { return float64(m.pending.Load()) })
	return m
}

// observe copies the hub's sizes. An early or doubted watcher counts as unsynced.
func (m *metrics) observe(h *Hub) {
	m.streams.Set(float64(len(h.streams)))
	m.ringBytes.Set(float64(h.ring.bytes))
	m.ringRevisions.Set(float64(len(h.ring.entries)))
	states := h.states
	states[unsynced] += states[early] + states[doubted]
	all := 0
	for s, g := range m.watchers {
		if g != nil {
			g.Set(float64(states[s]))
			all += states[s]
		}
	}
	m.etcdStreams.Set(float64(len(h.streams)))
	m.etcdWatchers.Set(float64(all))
	m.etcdSlow.Set(float64(all - h.states[synced]))
}

// given counts events that were put into outboxes.
func (m *metrics) given(events int) {
	if events > 0 {
		m.pending.Add(int64(events))
		m.events.Add(float64(events))
		m.etcdEvents.Add(float64(events))
	}
}
