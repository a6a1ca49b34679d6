package gatewayd

import (
	"context"
	"math"
	"runtime"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

// memberMetrics tells about the member that the gateway speaks for, under etcd's
// names: whoever scrapes the endpoints of an etcd finds here what it expects. The
// member is asked at the scrape.
type memberMetrics struct{ f *face }

// scrapeMax bounds the two questions of a scrape.
const scrapeMax = time.Second

// Describe implements prometheus.Collector: the metrics are not checked.
func (m *memberMetrics) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (m *memberMetrics) Collect(out chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), scrapeMax)
	defer cancel()
	e := etcdMetrics{out}
	m.process(e)
	if c, err := m.f.directory.Consensus(m.f.member()); err == nil {
		if s, err := c.GetStatus(ctx, &consensuspb.GetStatusRequest{}); err == nil {
			e.gauge("server_is_leader", "Whether or not this member is a leader. 1 if is, 0 otherwise.", oneIf(s.Leader == m.f.member()))
			e.gauge("server_is_learner", "Whether or not this member is a learner. 1 if is, 0 otherwise.", oneIf(s.Role == consensuspb.Status_LEARNER))
			e.gauge("server_proposals_committed_total", "The total number of consensus proposals committed.", float64(s.Commit))
		}
	}
	if c, err := m.f.directory.Store(m.f.member()); err == nil {
		if s, err := c.GetStatus(ctx, &storepb.GetStatusRequest{}); err == nil {
			m.store(e, s)
		}
	}
}

// process is what the gateway knows by itself.
func (m *memberMetrics) process(e etcdMetrics) {
	f := m.f
	e.gauge("server_has_leader", "Whether or not a leader exists. 1 is existence, 0 is not.", oneIf(f.directory.View().Leader != 0))
	e.counter("server_leader_changes_seen_total", "The number of leader changes seen.", float64(f.edge.LeaderChanges()))
	e.gauge("server_proposals_pending", "The current number of pending proposals to commit.", float64(f.proposals.pending.Load()))
	e.counter("server_proposals_failed_total", "The total number of failed proposals seen.", float64(f.proposals.failed.Load()))
	e.counter("server_slow_read_indexes_total", "The total number of pending read indexes not in sync with leader's or timed out read index requests.", float64(f.index.Slow()))
	e.counter("server_read_indexes_failed_total", "The total number of failed read indexes seen.", float64(f.index.Failed()))
	e.counter("network_client_grpc_received_bytes_total", "The total number of bytes received from grpc clients.", float64(f.codec.Received.Load()))
	e.counter("network_client_grpc_sent_bytes_total", "The total number of bytes sent to grpc clients.", float64(f.codec.Sent.Load()))
	e.gauge("server_id", "Server or member ID in hexadecimal format. 1 for 'server_id' label with current ID.", 1, "server_id", strconv.FormatUint(f.member(), 16))
	e.gauge("server_version", "Which version is running. 1 for 'server_version' label with current version.", 1, "server_version", Version)
	e.gauge("server_go_version", "Which Go version server is running with. 1 for 'server_go_version' label with current version.", 1, "server_go_version", runtime.Version())
	e.gauge("cluster_version", "Which version is running. 1 for 'cluster_version' label with current cluster version", 1, "cluster_version", StorageVersion[:len(StorageVersion)-2])
	e.gauge("debugging_auth_revision", "The current revision of auth store.", float64(f.guard.Revision()))
}

func (m *memberMetrics) store(e etcdMetrics, s *storepb.Status) {
	e.gauge("server_proposals_applied_total", "The total number of consensus proposals applied.", float64(s.GetApplied().GetIndex()))
	quota := math.Inf(1) // none: alerts compare the size with it
	if s.QuotaBytes > 0 {
		quota = float64(s.QuotaBytes)
	}
	e.gauge("server_quota_backend_bytes", "Current backend storage quota size in bytes.", quota)
	e.gauge("mvcc_db_total_size_in_bytes", "Total size of the underlying database physically allocated in bytes.", float64(s.DiskBytes))
	e.gauge("mvcc_db_total_size_in_use_in_bytes", "Total size of the underlying database logically in use in bytes.", float64(s.DataBytes))
	e.gauge("debugging_mvcc_keys_total", "Total number of keys.", float64(s.Keys))
	e.gauge("debugging_mvcc_current_revision", "The current revision of store.", float64(s.Revision))
	e.gauge("debugging_mvcc_compact_revision", "The revision of the last compaction in store.", float64(s.CompactRevision))
	for _, a := range s.Alarms {
		e.gauge("debugging_server_alarms", "Alarms for every member in cluster. 1 for 'server_id' label with current ID. 2 for 'alarm_type' label with type of this alarm",
			1, "server_id", strconv.FormatUint(a.Member, 16), "alarm_type", etcdserverpb.AlarmType(a.Type).String())
	}
}

// etcdMetrics sends values as metrics whose names begin with etcd_.
type etcdMetrics struct{ out chan<- prometheus.Metric }

func (e etcdMetrics) gauge(name, help string, value float64, labels ...string) {
	e.send(prometheus.GaugeValue, name, help, value, labels)
}

func (e etcdMetrics) counter(name, help string, value float64) {
	e.send(prometheus.CounterValue, name, help, value, nil)
}

func (e etcdMetrics) send(kind prometheus.ValueType, name, help string, value float64, labels []string) {
	var names, values []string
	for i := 0; i+1 < len(labels); i += 2 {
		names, values = append(names, labels[i]), append(values, labels[i+1])
	}
	e.out <- prometheus.MustNewConstMetric(prometheus.NewDesc("etcd_"+name, help, names, nil), kind, value, values...)
}

func oneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
