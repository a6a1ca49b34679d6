package metrics

import (
	"context"
	"math"
	"runtime"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/inherit"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

// MemberInfo has one series for each member.
const MemberInfo = "quartet_gatewayd_member_info"

// outage reports the processes whose failure Prometheus cannot see. NATS is no target, and a dead gateway drops
// out of service discovery.
const outage = "quartet_gatewayd_outage"

// finding counts the findings of the overview.
const finding = "quartet_gatewayd_findings"

// weakerGuard covers all gateways, because an added gateway may not be scraped.
const weakerGuard = "quartet_gatewayd_weaker_guard"

// scrapeMax limits the total time of the requests of a scrape.
const scrapeMax = time.Second

// memberFamily describes one of the metrics that Sources collects.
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
	info := func(name, help string, labels ...string) {
		all[name] = memberFamily{prometheus.NewDesc(name, help, labels, nil), prometheus.GaugeValue}
	}
	info(MemberInfo, "1 for each member of the cluster that the gateway knows.", "member_id", "member_name")
	info(outage, "1 for each separate gateway that has stopped reporting within the last 10 minutes, for NATS while it delivers no changes to a gateway, and for a missing primary lessor.", "process", "name")
	info(finding, "Current findings of quartet status at this gateway.", "severity", "kind", "subject")
	info(weakerGuard, "1 for each gateway and flag that protects its client port less than at another gateway.", "name", "flag")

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
func (m Sources) Describe(out chan<- *prometheus.Desc) {
	for _, family := range memberFamilies {
		out <- family.desc
	}
}

// Collect implements prometheus.Collector. It requests the overview, and the status of the member's consensusd and store.
func (m Sources) Collect(ch chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), scrapeMax)
	defer cancel()
	out := memberSamples(ch)
	var judging sync.WaitGroup
	defer judging.Wait()
	judging.Go(func() { out.sendFindings(m.Overview(ctx)) }) // a frozen daemon must not use up the time of the other requests
	member := m.Edge.Identity().MemberID
	m.process(out, member)
	consensus, err := m.Directory.Consensus(member)
	if err == nil {
		s, err := consensus.GetStatus(ctx, &consensuspb.GetStatusRequest{})
		if err == nil {
			out.send("server_is_leader", oneIf(s.Leader == member))
			out.send("server_is_learner", oneIf(s.Role == consensuspb.Status_LEARNER))
			out.send("server_proposals_committed_total", float64(s.Commit))
		}
	}
	store, err := m.Directory.Store(member)
	if err == nil {
		s, err := store.GetStatus(ctx, &storepb.GetStatusRequest{})
		if err == nil {
			m.store(out, s)
		}
	}
}

// sendFindings merges the findings and the outages with equal labels, because a duplicate series would fail the scrape.
func (out memberSamples) sendFindings(c *gatewaypb.Cluster) {
	counts := map[[3]string]float64{}
	for _, f := range c.GetFindings() {
		counts[[3]string{f.Severity, f.Kind, f.Subject}]++
	}
	for labels, count := range counts {
		out.send(finding, count, labels[:]...)
	}
	outages := map[[2]string]bool{}
	for _, o := range c.GetOutages() {
		outages[[2]string{o.Process, o.Name}] = true
	}
	for labels := range outages {
		out.send(outage, 1, labels[:]...)
	}
}

// process sends the metrics that need no request to another daemon.
func (m Sources) process(out memberSamples, member uint64) {
	proposals := m.Proposals.Stats()
	view, self := m.Directory.View(), strconv.FormatUint(member, 16)
	out.send("server_has_leader", oneIf(view.Leader != 0))
	out.send("server_leader_changes_seen_total", float64(m.Edge.LeaderChanges()))
	out.send("server_proposals_pending", float64(proposals.Pending))
	out.send("server_proposals_failed_total", float64(proposals.Failed))
	out.send("server_slow_read_indexes_total", float64(m.Indexer.Slow()))
	out.send("server_read_indexes_failed_total", float64(m.Indexer.Failed()))
	out.send("network_client_grpc_received_bytes_total", float64(m.Codec.Received.Load()))
	out.send("network_client_grpc_sent_bytes_total", float64(m.Codec.Sent.Load()))
	for _, peer := range view.Members {
		out.send("network_known_peers", 1, self, strconv.FormatUint(peer.Id, 16))
		out.send(MemberInfo, 1, strconv.FormatUint(peer.Id, 16), peer.Name)
	}
	gateways := m.Gateways()
	for _, g := range gateways {
		for flag := range inherit.Weaknesses(g, gateways) {
			out.send(weakerGuard, 1, g.Name, "--"+flag)
		}
	}
	out.send("server_id", 1, self)
	out.send("server_version", 1, m.Version)
	out.send("server_go_version", 1, runtime.Version())
	out.send("cluster_version", 1, m.StorageVersion[:len(m.StorageVersion)-2])
	out.send("debugging_auth_revision", float64(m.AuthRevision()))
}

func (m Sources) store(out memberSamples, s *storepb.Status) {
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
