package rpc

import (
	"cmp"
	"errors"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"google.golang.org/grpc/codes"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
)

// requestMetrics are etcd's metrics of particular requests. The histograms have etcd's buckets.
type requestMetrics struct {
	requests, ranges               *prometheus.HistogramVec
	hash, hashKV, snapshot, defrag prometheus.Observer
	defragsInFlight                prometheus.Gauge
	promotions                     prometheus.Counter
	failedPromotions               *prometheus.CounterVec
}

func newRequestMetrics(f promauto.Factory) *requestMetrics {
	seconds := func(name, help string, first float64, buckets int) prometheus.HistogramOpts {
		return prometheus.HistogramOpts{Name: name, Help: help, Buckets: prometheus.ExponentialBuckets(first, 2, buckets)}
	}
	return &requestMetrics{
		requests: f.NewHistogramVec(seconds("etcd_server_request_duration_seconds",
			"Duration of key-value, lease, alarm and auth requests. A write is successful if it was processed, even if its result is an error.",
			0.001, 14), []string{"type", "success"}),
		ranges: f.NewHistogramVec(seconds("etcd_server_range_duration_seconds",
			"Duration of Range requests. Unlike in etcd, it includes the wait for the read index.", 0.0001, 20), []string{"success"}),
		hash:     f.NewHistogram(seconds("etcd_mvcc_hash_duration_seconds", "Duration of successful Hash requests.", 0.01, 15)),
		hashKV:   f.NewHistogram(seconds("etcd_mvcc_hash_rev_duration_seconds", "Duration of successful HashKV requests.", 0.01, 15)),
		snapshot: f.NewHistogram(seconds("etcd_disk_backend_snapshot_duration_seconds", "Time to write a snapshot and send it to a client.", 0.01, 17)),
		defrag: f.NewHistogram(seconds("etcd_disk_backend_defrag_duration_seconds",
			"Duration of successful Defragment requests. The store reclaims the space afterwards, without blocking other requests.", 0.1, 13)),
		defragsInFlight: f.NewGauge(prometheus.GaugeOpts{Name: "etcd_disk_defrag_inflight", Help: "Defragment requests in flight."}),
		promotions: f.NewCounter(prometheus.CounterOpts{
			Name: "etcd_server_learner_promote_successes", Help: "Successful MemberPromote requests. The member that received the request counts it.",
		}),
		failedPromotions: f.NewCounterVec(prometheus.CounterOpts{
			Name: "etcd_server_learner_promote_failures", Help: "Failed MemberPromote requests, by error. The member that received the request counts it.",
		}, []string{"Reason"}),
	}
}

// result describes a completed RPC.
type result struct {
	req     any // as gRPC passes it to an interceptor
	err     error
	code    codes.Code
	seconds float64
}

// processed reports whether the cluster decided on a request, as opposed to losing it or timing out.
// etcd labels such a write as successful even if the decision is an error, such as "lease not found".
func (r result) processed() bool {
	switch r.code {
	case codes.Canceled, codes.DeadlineExceeded, codes.Unavailable, codes.Unknown, codes.Internal:
		return false
	default:
		return true
	}
}

// requestObserver updates the requestMetrics for the RPCs of one method. Both functions may be nil.
type requestObserver struct {
	start func()
	end   func(result)
}

// observer returns the requestObserver of a full method name.
func (m *requestMetrics) observer(method string) (o requestObserver) {
	switch method {
	case pb.KV_Range_FullMethodName:
		requests, ranges := newBySuccess(m.requests, "Range"), newBySuccess(m.ranges)
		o.end = func(r result) {
			requests.observe(r.err == nil, r.seconds)
			ranges.observe(r.err == nil, r.seconds)
		}
	case pb.KV_Txn_FullMethodName:
		reads, writes := newBySuccess(m.requests, "ReadonlyTxn"), newBySuccess(m.requests, "Txn")
		o.end = func(r result) {
			if txn, ok := r.req.(*codec.Request[pb.TxnRequest, *pb.TxnRequest]); ok && onlyRanges(txn.Msg.Success) && onlyRanges(txn.Msg.Failure) {
				reads.observe(r.err == nil, r.seconds)
			} else {
				writes.observe(r.processed(), r.seconds)
			}
		}
	case pb.Maintenance_Hash_FullMethodName:
		o.end = observeSuccess(m.hash)
	case pb.Maintenance_HashKV_FullMethodName:
		o.end = observeSuccess(m.hashKV)
	case pb.Maintenance_Snapshot_FullMethodName:
		o.end = observeSuccess(m.snapshot)
	case pb.Maintenance_Defragment_FullMethodName:
		observe := observeSuccess(m.defrag)
		o.start = m.defragsInFlight.Inc
		o.end = func(r result) {
			m.defragsInFlight.Dec()
			observe(r)
		}
	case pb.Cluster_MemberPromote_FullMethodName:
		o.end = m.countPromotion
	default:
		if kind := proposalType(method); kind != "" {
			requests := newBySuccess(m.requests, kind)
			o.end = func(r result) { requests.observe(r.processed(), r.seconds) }
		}
	}
	return o
}

// proposalType returns the label "type" of a method that etcd sends through its log, or else "".
func proposalType(method string) string {
	name := path.Base(method)
	switch method {
	case pb.KV_Put_FullMethodName, pb.KV_DeleteRange_FullMethodName, pb.Maintenance_Alarm_FullMethodName,
		pb.Lease_LeaseGrant_FullMethodName, pb.Lease_LeaseRevoke_FullMethodName:
		return name
	case pb.KV_Compact_FullMethodName:
		return "Compaction"
	}
	if path.Dir(method) == "/"+pb.Auth_ServiceDesc.ServiceName {
		return "Auth" + strings.TrimPrefix(name, "Auth")
	}
	return ""
}

func onlyRanges(ops []*pb.RequestOp) bool {
	return !slices.ContainsFunc(ops, func(op *pb.RequestOp) bool { return op.GetRequestRange() == nil })
}

func observeSuccess(seconds prometheus.Observer) func(result) {
	return func(r result) {
		if r.err == nil {
			seconds.Observe(r.seconds)
		}
	}
}

// promotionReasons holds the errors that etcd's metric spells differently from etcd's response.
var promotionReasons = map[error]string{
	rpctypes.ErrMemberNotFound:   "membership: ID not found",
	rpctypes.ErrMemberNotLearner: "membership: can only promote a learner member",
}

// countPromotion labels a failure with the text of etcd's error. Other texts may contain IDs and
// addresses, so their status code is used instead, which limits the number of series.
func (m *requestMetrics) countPromotion(r result) {
	if r.err == nil {
		m.promotions.Inc()
		return
	}
	reason := r.code.String()
	if known := (rpctypes.EtcdError{}); errors.As(rpctypes.Error(r.err), &known) {
		reason = cmp.Or(promotionReasons[known], known.Error())
	}
	m.failedPromotions.WithLabelValues(reason).Inc()
}

// bySuccess holds the two series of a histogram whose last label is "success". As in etcd, a series
// is created at its first use.
type bySuccess struct{ succeeded, failed func() prometheus.Observer }

func newBySuccess(vec *prometheus.HistogramVec, labels ...string) bySuccess {
	series := func(success string) func() prometheus.Observer {
		return sync.OnceValue(func() prometheus.Observer { return vec.WithLabelValues(append(slices.Clip(labels), success)...) })
	}
	return bySuccess{series("true"), series("false")}
}

func (b bySuccess) observe(success bool, seconds float64) {
	if success {
		b.succeeded().Observe(seconds)
	} else {
		b.failed().Observe(seconds)
	}
}
