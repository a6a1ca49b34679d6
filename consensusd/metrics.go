package consensusd

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/quartet-kv/quartet/consensusd/internal/deliver"
	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/consensusd/internal/transport"
)

// metrics are all of the daemon's.
type metrics struct {
	node      node.Metrics
	deliver   deliver.Metrics
	transport transport.Metrics
}

func newMetrics(r prometheus.Registerer) metrics {
	counter := func(name, help string) prometheus.Counter {
		c := prometheus.NewCounter(prometheus.CounterOpts{Name: "quartet_consensusd_" + name, Help: help})
		r.MustRegister(c)
		return c
	}
	labelled := func(prefix string) func(name, label, help string) *prometheus.CounterVec {
		return func(name, label, help string) *prometheus.CounterVec {
			c := prometheus.NewCounterVec(prometheus.CounterOpts{Name: prefix + name, Help: help}, []string{label})
			r.MustRegister(c)
			return c
		}
	}
	gauge := func(name, help string) prometheus.Gauge {
		g := prometheus.NewGauge(prometheus.GaugeOpts{Name: "quartet_consensusd_" + name, Help: help})
		r.MustRegister(g)
		return g
	}
	histogram := func(name, help string, buckets []float64) prometheus.Histogram {
		h := prometheus.NewHistogram(prometheus.HistogramOpts{Name: "quartet_consensusd_" + name, Help: help, Buckets: buckets})
		r.MustRegister(h)
		return h
	}
	const etcd = "etcd_network_peer_"
	byLabel, peers := labelled("quartet_consensusd_"), labelled(etcd)
	roundTrip := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: etcd + "round_trip_time_seconds", Help: "Round-trip time of heartbeats between peers.", Buckets: prometheus.ExponentialBuckets(0.0001, 2, 16),
	}, []string{"To"})
	r.MustRegister(roundTrip)
	active := prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "etcd_network_active_peers", Help: "The current number of active peer connections.",
	}, []string{"Local", "Remote"})
	r.MustRegister(active)
	candidates := prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "quartet_consensusd_pending_voters", Help: "Members that are to become voters by themselves, by what they wait for; on the leader.",
	}, []string{"reason"})
	r.MustRegister(candidates)
	return metrics{
		node: node.Metrics{
			Proposed:      counter("proposed_entries_total", "Payloads taken for the log."),
			Refused:       counter("refused_requests_total", "Requests of Propose that were refused."),
			Reads:         counter("read_index_total", "Read indexes asked."),
			ReadRounds:    counter("read_index_rounds_total", "Rounds that answered read indexes."),
			LeaderChanges: counter("leader_changes_total", "Changes of the known leader."),
			AppendSeconds: histogram("append_seconds", "Making one batch durable.", prometheus.ExponentialBuckets(50e-6, 2, 16)),
			AppendEntries: histogram("append_batch_entries", "Entries made durable at once.", prometheus.ExponentialBuckets(1, 2, 13)),
			Term:          gauge("term", "Raft term."),
			Commit:        gauge("commit_index", "Highest index known to be committed."),
			IsLeader:      gauge("is_leader", "1 while this member leads."),
			LogFirst:      gauge("log_first_index", "First index that is kept."),
			LogLast:       gauge("log_last_index", "Last index of the log."),
			MessagesLate:  counter("peer_messages_late_total", "Messages of peers that waited for the loop."),
			Snapshots:     counter("snapshots_sent_total", "Snapshots sent to members that needed truncated entries."),
			PreVotes:      byLabel("pre_votes_total", "result", "Pre-votes: sought by this member, granted or refused by it to others."),
			Candidates:    candidates,
			Yields:        counter("yielded_leaderships_total", "Leaderships handed over because the disk stalled or the store was gone."),
		},
		deliver: deliver.Metrics{
			Entries: counter("delivered_entries_total", "Entries sent to stores."),
			Streams: gauge("deliver_streams", "Attached stores."),
		},
		transport: transport.Metrics{
			Sent:      byLabel("peer_sent_messages_total", "class", "Messages sent to peers."),
			SentBytes: byLabel("peer_sent_bytes_total", "class", "Bytes of messages sent to peers."),
			Dropped:   byLabel("peer_dropped_messages_total", "class", "Messages that did not fit or had no stream."),
			To:        peers("sent_bytes_total", "To", "The total number of bytes sent to peers."),
			From:      peers("received_bytes_total", "From", "The total number of bytes received from peers."),
			Failures:  peers("sent_failures_total", "To", "The total number of send failures to peers."),
			RoundTrip: roundTrip,
			Active:    active,

			LostHeartbeats: counter("lost_heartbeats_total", "Heartbeats that did not leave."),
		},
	}
}
