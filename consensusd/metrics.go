package consensusd

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/quartet-kv/quartet/consensusd/internal/deliver"
	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/consensusd/internal/transport"
)

// metrics are all of the daemon's.
type metrics struct {
	node      node.Metrics
	deliver   deliver.Metrics
	transport transport.Metrics

	lastRepair, repairBlocked prometheus.Gauge
}

func newMetrics(r prometheus.Registerer) metrics {
	counter := func(name, help string) prometheus.Counter {
		return promauto.With(r).NewCounter(prometheus.CounterOpts{Name: "quartet_consensusd_" + name, Help: help})
	}
	labelled := func(prefix string) func(name, label, help string) *prometheus.CounterVec {
		return func(name, label, help string) *prometheus.CounterVec {
			return promauto.With(r).NewCounterVec(prometheus.CounterOpts{Name: prefix + name, Help: help}, []string{label})
		}
	}
	gauge := func(name, help string) prometheus.Gauge {
		return promauto.With(r).NewGauge(prometheus.GaugeOpts{Name: "quartet_consensusd_" + name, Help: help})
	}
	histogram := func(name, help string, buckets []float64) prometheus.Histogram {
		return promauto.With(r).NewHistogram(prometheus.HistogramOpts{Name: "quartet_consensusd_" + name, Help: help, Buckets: buckets})
	}
	const etcd = "etcd_network_peer_"
	byLabel, peers := labelled("quartet_consensusd_"), labelled(etcd)
	roundTrip := promauto.With(r).NewHistogramVec(prometheus.HistogramOpts{
		Name: etcd + "round_trip_time_seconds", Help: "Round-trip time of heartbeats, by peer ID. Only the leader measures it.", Buckets: prometheus.ExponentialBuckets(0.0001, 2, 16),
	}, []string{"To"})
	candidates := promauto.With(r).NewGaugeVec(prometheus.GaugeOpts{
		Name: "quartet_consensusd_pending_voters", Help: "Learners that wait for automatic promotion, by the reason for the wait. Only the leader reports them.",
	}, []string{"reason"})
	appendSeconds := histogram("append_seconds", "Time to write and sync one batch of log entries.", prometheus.ExponentialBuckets(50e-6, 2, 16))
	return metrics{
		lastRepair:    gauge("last_repair_timestamp_seconds", "Unix time at which this member last replaced itself; 0 if it never did."),
		repairBlocked: gauge("repair_blocked", "1 while this member has no usable Raft log and waits, otherwise 0."),
		node: node.Metrics{
			Proposed:      counter("proposed_entries_total", "Log entries that this member accepted from proposers while it was the leader."),
			Refused:       counter("refused_requests_total", "Propose requests that were rejected."),
			Reads:         counter("read_index_total", "Read index requests received."),
			ReadRounds:    counter("read_index_rounds_total", "Rounds that served read index requests: heartbeats of the leader, or requests of a follower to the leader."),
			LeaderChanges: counter("leader_changes_total", "Leader changes that this member has observed."),
			AppendSeconds: newAppendMetrics(r, appendSeconds),
			AppendEntries: histogram("append_batch_entries", "Log entries per written batch.", prometheus.ExponentialBuckets(1, 2, 13)),
			Term:          gauge("term", "Current Raft term."),
			Commit:        gauge("commit_index", "Highest log index that is known to be committed."),
			IsLeader:      gauge("is_leader", "1 if this member is the leader, otherwise 0."),
			LogFirst:      gauge("log_first_index", "Index of the first retained log entry."),
			LogLast:       gauge("log_last_index", "Index of the last log entry."),
			MessagesLate:  counter("peer_messages_late_total", "Peer messages that waited longer than a heartbeat interval because Raft was busy."),
			Snapshots:     counter("snapshots_sent_total", "Raft snapshots sent to members that needed truncated log entries."),
			PreVotes:      byLabel("pre_votes_total", "result", "Pre-votes that this member requested (sought), or granted or refused to other members."),
			Candidates:    candidates,
			Yields:        counter("yielded_leaderships_total", "Leadership transfers caused by a stalled or nearly full disk, or a missing store."),
		},
		deliver: deliver.Metrics{
			Entries: counter("delivered_entries_total", "Committed log entries sent to stores."),
			Streams: gauge("deliver_streams", "Stores that are following the log of this member."),
		},
		transport: transport.Metrics{
			Sent:      byLabel("peer_sent_messages_total", "class", "Raft messages sent to peers, by connection class."),
			SentBytes: byLabel("peer_sent_bytes_total", "class", "Bytes of Raft messages sent to peers, by connection class."),
			Dropped:   byLabel("peer_dropped_messages_total", "class", "Raft messages dropped because the queue was full or no stream was open, by connection class."),
			To:        peers("sent_bytes_total", "To", "Bytes of Raft messages sent, by peer ID."),
			From:      peers("received_bytes_total", "From", "Bytes of Raft messages received, by peer ID."),
			Failures:  peers("sent_failures_total", "To", "Dropped Raft messages and failed streams, by peer ID."),
			RoundTrip: roundTrip,
			Active:    newActivePeers(r),

			LostHeartbeats: counter("lost_heartbeats_total", "Heartbeats that could not be sent."),
		},
	}
}

// appendMetrics adds etcd's WAL metrics to the histogram of appends.
type appendMetrics struct {
	prometheus.Observer
	write, sync prometheus.Observer
	bytes       prometheus.Gauge // etcd exports this count as a gauge
}

func newAppendMetrics(r prometheus.Registerer, appends prometheus.Observer) appendMetrics {
	f, buckets := promauto.With(r), prometheus.ExponentialBuckets(0.001, 2, 14) // etcd's buckets
	return appendMetrics{
		Observer: appends,
		write:    f.NewHistogram(prometheus.HistogramOpts{Name: "etcd_disk_wal_write_duration_seconds", Help: "Duration of writes to the Raft log, without the sync.", Buckets: buckets}),
		sync:     f.NewHistogram(prometheus.HistogramOpts{Name: "etcd_disk_wal_fsync_duration_seconds", Help: "Duration of syncs of the Raft log.", Buckets: buckets}),
		bytes:    f.NewGauge(prometheus.GaugeOpts{Name: "etcd_disk_wal_write_bytes_total", Help: "Bytes written to the Raft log since the process started."}),
	}
}

// ObserveWrite implements node.WriteObserver.
func (m appendMetrics) ObserveWrite(bytes int, write, sync time.Duration) {
	m.bytes.Add(float64(bytes))
	m.write.Observe(write.Seconds())
	if sync > 0 {
		m.sync.Observe(sync.Seconds())
	}
}

// newActivePeers returns the gauges of open peer streams. Each decrement also counts as a disconnection.
func newActivePeers(r prometheus.Registerer) *prometheus.GaugeVec {
	f, labels := promauto.With(r), []string{"Local", "Remote"}
	disconnected := f.NewCounterVec(prometheus.CounterOpts{
		Name: "etcd_network_disconnected_peers_total", Help: "Times that the stream to a peer was lost. The labels are hexadecimal member IDs.",
	}, labels)
	const name, help = "etcd_network_active_peers", "1 while the stream to a peer is open, otherwise 0. The labels are hexadecimal member IDs."
	gauges := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help}, labels)
	active := &prometheus.GaugeVec{MetricVec: prometheus.NewMetricVec(prometheus.NewDesc(name, help, labels, nil), func(ids ...string) prometheus.Metric {
		return activePeer{gauges.WithLabelValues(ids...), disconnected.WithLabelValues(ids...)}
	})}
	r.MustRegister(active)
	return active
}

type activePeer struct {
	prometheus.Gauge
	disconnected prometheus.Counter
}

func (p activePeer) Dec() {
	p.disconnected.Inc()
	p.Gauge.Dec()
}
