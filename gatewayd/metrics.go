package gatewayd

import (
	"context"
	"math"
	"runtime"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/cache"
	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/feed"
	"github.com/quartet-kv/quartet/gatewayd/internal/lease"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/consensus"
)

// gatewayMetrics reports the gateway's own state at each scrape. internal/rpc counts calls, internal/watch counts
// watchers, and services/session counts commands.
type gatewayMetrics struct {
	directory *cluster.Directory
	floor     *rpc.Floor
	health    *grpcHealth
	feed      *feed.Feed
	cache     *cache.Cache // nil if the cache is disabled
	renewer   *lease.Renewer
	staleness time.Duration
}

func (m gatewayMetrics) register(r prometheus.Registerer) {
	gauge := func(name, help string, value func() float64) {
		r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Namespace: "quartet", Subsystem: "gatewayd", Name: name, Help: help}, value))
	}
	counter := func(name, help string, value func() float64) {
		r.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Namespace: "quartet", Subsystem: "gatewayd", Name: name, Help: help}, value))
	}
	gauge("floor_revision", "Highest revision that the gateway has returned to a client.", func() float64 { return float64(m.floor.Revision()) })
	gauge("floor_term", "Highest Raft term that the gateway has observed.", func() float64 { return float64(m.floor.RaiseTerm(0)) })
	gauge("quorum_healthy", "1 if the gateway's health check reaches a quorum, otherwise 0.", func() float64 { return oneIf(m.health.quorum.Load()) })
	gauge("ejected_stores", "Stores that the gateway avoids because they are down, unresponsive or lagging.", func() (n float64) {
		for _, member := range m.directory.View().Members {
			n += oneIf(member.StoreEjected)
		}
		return n
	})
	counter("bus_pulls_total", "Times that the gateway fetched batches from a store because the change feed did not deliver them.", func() float64 { return float64(m.feed.Pulls()) })
	if m.cache != nil {
		counter("cache_hits_total", "Ranges served from the gateway's cache. Absent if the cache is disabled.", func() float64 { return float64(m.cache.Stats().Hits) })
		counter("cache_misses_total", "Ranges that the cache could not serve and a store served instead. Absent if the cache is disabled.", func() float64 { return float64(m.cache.Stats().Misses) })
		gauge("cache_bytes", "Memory used by the gateway's cache. Absent if the cache is disabled.", func() float64 { return float64(m.cache.Stats().Bytes) })
		gauge("cache_capacity_bytes", "Limit of the memory for the gateway's cache. Absent if the cache is disabled.", func() float64 { return float64(m.cache.Stats().CapacityBytes) })
		counter("serializable_reads_total", "Serializable ranges and read-only transactions. Absent if the cache is disabled.", func() float64 { return float64(m.cache.Stats().SerializableReads) })
		counter("serializable_misses_total", "Serializable reads that needed a store. Absent if the cache is disabled.", func() float64 { return float64(m.cache.Stats().SerializableMisses) })
		gauge("cache_lag_revisions", "Revisions by which the cache lags behind the highest revision returned to a client. Absent if the cache is disabled.", func() float64 {
			return float64(max(0, m.floor.Revision()-m.cache.Stats().Revision))
		})
		gauge("cache_complete", "1 if the cache holds all of its keys within --cache-bytes, otherwise 0. Absent if the cache is disabled.", func() float64 { return oneIf(m.cache.Stats().Complete) })
		gauge("cache_ready", "1 once the cache has loaded all keys or found that they do not fit, otherwise 0. Absent if the cache is disabled.", func() float64 { return oneIf(m.cache.Stats().Ready) })
	}
	gauge("max_staleness_seconds", "The value of --max-staleness.", m.staleness.Seconds)
	counter("keepalive_batches_total", "Batches of lease keep-alives sent to the primary lessor.", func() float64 { return float64(m.renewer.Batches()) })
}

// memberMetrics reports the state of the gateway's member under etcd's metric names. It requests the
// status of the member's consensusd and store at each scrape.
type memberMetrics struct {
	directory    *cluster.Directory
	edge         *rpc.Edge
	proposals    *rpc.Proposals
	indexer      *consensus.ReadIndexer
	codec        codec.Codec
	authRevision func() uint64
}

// scrapeMax limits the total time of the two status requests of a scrape.
const scrapeMax = time.Second

// memberFamily describes one of the metrics of memberMetrics.
type memberFamily struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
}

// memberFamilies maps metric names, without the prefix etcd_, to their descriptions.
var memberFamilies = func() map[string]memberFamily {
	all := map[string]memberFamily{}
	gauge := func(name, help string, labels ...string) {
		all[name] = memberFamily{prometheus.NewDesc("etcd_"+name, help, labels, nil), prometheus.GaugeValue}
	}
	counter := func(name, help string) {
		all[name] = memberFamily{prometheus.NewDesc("etcd_"+name, help, nil, nil), prometheus.CounterValue}
	}
	gauge("server_is_leader", "1 if this member is the leader, otherwise 0.")
	gauge("server_is_learner", "1 if this member is a learner, otherwise 0.")
	gauge("server_proposals_committed_total", "Commit index of this member. One log entry may hold many requests.")

	gauge("server_has_leader", "1 if a leader is known, otherwise 0.")
	counter("server_leader_changes_seen_total", "Leader changes that the gateway has observed.")
	gauge("server_proposals_pending", "Client writes that are waiting for their result.")
	counter("server_proposals_failed_total", "Client writes that could not be proposed or got no result.")
	counter("server_slow_read_indexes_total", "Read index requests that got no response from the leader in time.")
	counter("server_read_indexes_failed_total", "Read index requests that failed.")
	counter("network_client_grpc_received_bytes_total", "Bytes of gRPC messages received from clients.")
	counter("network_client_grpc_sent_bytes_total", "Bytes of gRPC messages sent to clients.")
	gauge("network_known_peers", "1 for each member of the cluster, including this one. The labels are hexadecimal member IDs.", "Local", "Remote")
	gauge("server_id", "Always 1. The label is the hexadecimal ID of this member.", "server_id")
	gauge("server_version", "Always 1. The label is the etcd version whose API the gateway serves.", "server_version")
	gauge("server_go_version", "Always 1. The label is the Go version that the program was built with.", "server_go_version")
	gauge("cluster_version", "Always 1. The label is the etcd cluster version that clients see.", "cluster_version")
	gauge("debugging_auth_revision", "Revision of the users and roles.")

	gauge("server_proposals_applied_total", "Index of the last log entry that this member's store has applied.")
	gauge("server_snapshot_apply_in_progress_total", "1 while this member's store receives a state transfer, otherwise 0.")
	gauge("server_quota_backend_bytes", "Space quota, which limits etcd_mvcc_db_total_size_in_use_in_bytes. +Inf if there is no quota.")
	gauge("mvcc_db_total_size_in_bytes", "Size of the store's files on disk, or the size in use if that is larger.")
	gauge("mvcc_db_total_size_in_use_in_bytes", "Size of the keys and values, including their retained history.")
	gauge("debugging_mvcc_keys_total", "Keys in the store.")
	gauge("debugging_mvcc_current_revision", "Current revision of the store.")
	gauge("debugging_mvcc_compact_revision", "Revision of the last compaction.")
	gauge("debugging_server_alarms", "1 for each active alarm in the cluster.", "server_id", "alarm_type")
	return all
}()

// memberSamples sends samples of the memberFamilies to a scrape.
type memberSamples chan<- prometheus.Metric

func (out memberSamples) send(name string, value float64, labels ...string) {
	family := memberFamilies[name]
	out <- prometheus.MustNewConstMetric(family.desc, family.kind, value, labels...)
}

// Describe implements prometheus.Collector.
func (m *memberMetrics) Describe(out chan<- *prometheus.Desc) {
	for _, family := range memberFamilies {
		out <- family.desc
	}
}

// Collect implements prometheus.Collector.
func (m *memberMetrics) Collect(ch chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), scrapeMax)
	defer cancel()
	out := memberSamples(ch)
	member := m.edge.Identity().MemberID
	m.process(out, member)
	if c, err := m.directory.Consensus(member); err == nil {
		if s, err := c.GetStatus(ctx, &consensuspb.GetStatusRequest{}); err == nil {
			out.send("server_is_leader", oneIf(s.Leader == member))
			out.send("server_is_learner", oneIf(s.Role == consensuspb.Status_LEARNER))
			out.send("server_proposals_committed_total", float64(s.Commit))
		}
	}
	if c, err := m.directory.Store(member); err == nil {
		if s, err := c.GetStatus(ctx, &storepb.GetStatusRequest{}); err == nil {
			m.store(out, s)
		}
	}
}

// process sends the metrics that need no request to another daemon.
func (m *memberMetrics) process(out memberSamples, member uint64) {
	proposals := m.proposals.Stats()
	view, self := m.directory.View(), strconv.FormatUint(member, 16)
	out.send("server_has_leader", oneIf(view.Leader != 0))
	out.send("server_leader_changes_seen_total", float64(m.edge.LeaderChanges()))
	out.send("server_proposals_pending", float64(proposals.Pending))
	out.send("server_proposals_failed_total", float64(proposals.Failed))
	out.send("server_slow_read_indexes_total", float64(m.indexer.Slow()))
	out.send("server_read_indexes_failed_total", float64(m.indexer.Failed()))
	out.send("network_client_grpc_received_bytes_total", float64(m.codec.Received.Load()))
	out.send("network_client_grpc_sent_bytes_total", float64(m.codec.Sent.Load()))
	for _, peer := range view.Members {
		out.send("network_known_peers", 1, self, strconv.FormatUint(peer.Id, 16))
	}
	out.send("server_id", 1, self)
	out.send("server_version", 1, Version)
	out.send("server_go_version", 1, runtime.Version())
	out.send("cluster_version", 1, StorageVersion[:len(StorageVersion)-2])
	out.send("debugging_auth_revision", float64(m.authRevision()))
}

func (m *memberMetrics) store(out memberSamples, s *storepb.Status) {
	out.send("server_proposals_applied_total", float64(s.GetApplied().GetIndex()))
	out.send("server_snapshot_apply_in_progress_total", oneIf(s.Filling && s.Activity == ""))
	quota := math.Inf(1) // none: alerts compare the size with it
	if s.QuotaBytes > 0 {
		quota = float64(s.QuotaBytes)
	}
	out.send("server_quota_backend_bytes", quota)
	out.send("mvcc_db_total_size_in_bytes", float64(max(s.DiskBytes, s.DataBytes)))
	out.send("mvcc_db_total_size_in_use_in_bytes", float64(s.DataBytes))
	out.send("debugging_mvcc_keys_total", float64(s.Keys))
	out.send("debugging_mvcc_current_revision", float64(s.Revision))
	out.send("debugging_mvcc_compact_revision", float64(s.CompactRevision))
	for _, a := range s.Alarms {
		out.send("debugging_server_alarms", 1, strconv.FormatUint(a.Member, 16), etcdserverpb.AlarmType(a.Type).String())
	}
}

func oneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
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
