package daemon

import (
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// etcdNames are metrics of ours that mean what one of etcd's does.
var etcdNames = map[string]string{
	"quartet_consensusd_append_seconds": "etcd_disk_wal_fsync_duration_seconds",
	"quartet_stored_commit_seconds":     "etcd_disk_backend_commit_duration_seconds",
	"quartet_stored_apply_seconds":      "etcd_server_apply_duration_seconds",
	"quartet_stored_slow_applies_total": "etcd_server_slow_apply_total",
	"quartet_stored_puts_total":         "etcd_mvcc_put_total",
	"quartet_stored_deletes_total":      "etcd_mvcc_delete_total",
	"quartet_stored_ranges_total":       "etcd_mvcc_range_total",
	"quartet_stored_txns_total":         "etcd_mvcc_txn_total",
	"quartet_stored_open_iterators":     "etcd_mvcc_db_open_read_transactions",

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

// WithEtcdNames shows some metrics under etcd's names too, so that its dashboards
// and alerts find them.
func WithEtcdNames(g prometheus.Gatherer) prometheus.Gatherer {
	return prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, err := g.Gather()
		for _, f := range families {
			if name, ok := etcdNames[f.GetName()]; ok {
				families = append(families, &dto.MetricFamily{Name: &name, Help: f.Help, Type: f.Type, Unit: f.Unit, Metric: f.Metric})
			}
		}
		slices.SortFunc(families, func(a, b *dto.MetricFamily) int { return strings.Compare(a.GetName(), b.GetName()) })
		return families, err
	})
}
