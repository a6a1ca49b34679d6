package daemon

import (
	"maps"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// etcdNames are metrics of ours that mean what one of etcd's does.
var etcdNames = map[string]string{
	"quartet_stored_slow_applies_total": "etcd_server_slow_apply_total",
	"quartet_stored_puts_total":         "etcd_mvcc_put_total",
	"quartet_stored_deletes_total":      "etcd_mvcc_delete_total",
	"quartet_stored_ranges_total":       "etcd_mvcc_range_total",
	"quartet_stored_txns_total":         "etcd_mvcc_txn_total",
	"quartet_stored_open_iterators":     "etcd_mvcc_db_open_read_transactions",

	"quartet_stored_purged_versions_total": "etcd_debugging_mvcc_db_compaction_keys_total",

	"quartet_consensusd_lost_heartbeats_total": "etcd_server_heartbeat_send_failures_total",

	"quartet_gatewayd_cache_hits_total":   "etcd_grpc_proxy_cache_hits_total",
	"quartet_gatewayd_cache_misses_total": "etcd_grpc_proxy_cache_misses_total",
	// etcd's proxy lacks these two; they are named to stand beside its others.
	"quartet_gatewayd_cache_bytes":         "etcd_grpc_proxy_cache_bytes",
	"quartet_gatewayd_cache_lag_revisions": "etcd_grpc_proxy_cache_lag_revisions",

	"quartet_leased_granted_leases_total": "etcd_debugging_lease_granted_total",
	"quartet_leased_revoked_leases_total": "etcd_debugging_lease_revoked_total",
	"quartet_leased_renewals_total":       "etcd_debugging_lease_renewed_total",
	"quartet_leased_ttl_seconds":          "etcd_debugging_lease_ttl_total",
	"quartet_leased_expired_leases_total": "etcd_debugging_server_lease_expired_total",

	"process_open_fds": "os_fd_used",
	"process_max_fds":  "os_fd_limit",
}

// Labels that distinguish the daemons of one process. Only Quartet's own metrics are served with them.
const (
	DaemonLabel = "daemon"
	MemberLabel = "member"
)

// IsQuartetMetric reports whether a metric is Quartet's own. etcd or a library defines all others.
func IsQuartetMetric(name string) bool { return strings.HasPrefix(name, "quartet_") }

// WithEtcdNames makes the metrics of g usable by etcd's dashboards and alerts. It copies some metrics
// to etcd's names, unless g already has these names, and removes DaemonLabel and MemberLabel from
// all metrics that are not Quartet's own.
func WithEtcdNames(g prometheus.Gatherer) prometheus.Gatherer {
	return prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, err := g.Gather()
		byName := make(map[string]*dto.MetricFamily, len(families)+len(etcdNames))
		for _, f := range families {
			if !IsQuartetMetric(f.GetName()) {
				f = asEtcdFamily(f, f.GetName())
			}
			byName[f.GetName()] = f
		}
		for ours, etcds := range etcdNames {
			if f := byName[ours]; f != nil && byName[etcds] == nil {
				byName[etcds] = asEtcdFamily(f, etcds)
			}
		}
		return slices.SortedFunc(maps.Values(byName), func(a, b *dto.MetricFamily) int { return strings.Compare(a.GetName(), b.GetName()) }), err
	})
}

// asEtcdFamily returns a shallow copy of f with the given name and without DaemonLabel and MemberLabel.
// Collectors share their label slices with the gathered metrics, so f must not be modified.
func asEtcdFamily(f *dto.MetricFamily, name string) *dto.MetricFamily {
	metrics := make([]*dto.Metric, len(f.Metric))
	for i, m := range f.Metric {
		labels := slices.DeleteFunc(slices.Clone(m.Label), func(l *dto.LabelPair) bool { return l.GetName() == DaemonLabel || l.GetName() == MemberLabel })
		metrics[i] = &dto.Metric{Label: labels, Gauge: m.Gauge, Counter: m.Counter, Summary: m.Summary, Untyped: m.Untyped, Histogram: m.Histogram, TimestampMs: m.TimestampMs}
	}
	return &dto.MetricFamily{Name: &name, Help: f.Help, Type: f.Type, Unit: f.Unit, Metric: metrics}
}
