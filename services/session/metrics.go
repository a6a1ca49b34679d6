package session

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	commands, payloads, resent prometheus.Counter
	outcomes, lost, gaps       prometheus.Counter
	streams, stores, opened    prometheus.Counter
	inflight, queued           prometheus.Gauge
}

// newMetrics registers the metrics with r, unless r is nil.
func newMetrics(r prometheus.Registerer) *metrics {
	counter := func(name, help string) prometheus.Counter {
		return promauto.With(r).NewCounter(prometheus.CounterOpts{Namespace: "quartet", Subsystem: "session", Name: name, Help: help})
	}
	gauge := func(name, help string) prometheus.Gauge {
		return promauto.With(r).NewGauge(prometheus.GaugeOpts{Namespace: "quartet", Subsystem: "session", Name: name, Help: help})
	}
	return &metrics{
		commands: counter("commands_total", "Commands proposed, not counting retries."),
		payloads: counter("payloads_total", "Batches of commands proposed. Each batch becomes one log entry."),
		resent:   counter("resent_commands_total", "Commands proposed again on a new stream."),
		outcomes: counter("outcomes_total", "Command results received."),
		lost:     counter("lost_commands_total", "Commands whose result is unknown, because no store has it or the session was evicted."),
		gaps:     counter("gaps_total", "Commands that a store rejected because an earlier command of the session was missing."),
		streams:  counter("propose_streams_total", "Streams opened to the leader for proposals."),
		stores:   counter("outcome_streams_total", "Streams opened to stores for command results."),
		opened:   counter("opened_total", "Sessions opened."),
		inflight: gauge("inflight_commands", "Proposed commands that are waiting for their result."),
		queued:   gauge("queued_commands", "Commands that are waiting to be proposed."),
	}
}
