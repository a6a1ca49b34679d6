package rpc

import (
	"context"
	"errors"
	"io"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
)

// samples returns the value of each counter and gauge, and the count of each histogram. A key is the
// metric's name followed by its label values in the alphabetical order of the label names.
func samples(t *testing.T, r *prometheus.Registry) map[string]float64 {
	t.Helper()
	families, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]float64{}
	for _, f := range families {
		for _, m := range f.Metric {
			key := f.GetName()
			for _, l := range m.Label {
				key += " " + l.GetValue()
			}
			all[key] = m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
		}
	}
	return all
}

func txn(success, failure []*pb.RequestOp) *codec.Request[pb.TxnRequest, *pb.TxnRequest] {
	return &codec.Request[pb.TxnRequest, *pb.TxnRequest]{Msg: pb.TxnRequest{Success: success, Failure: failure}}
}

var (
	rangeOps = []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{}}}}
	putOps   = []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{}}}}
)

func TestRequestsAreLabelledAsInEtcd(t *testing.T) {
	const requests = "etcd_server_request_duration_seconds "
	for _, c := range []struct {
		method string
		req    *codec.Request[pb.TxnRequest, *pb.TxnRequest]
		err    error
		want   string
	}{
		{pb.KV_Put_FullMethodName, nil, rpctypes.ErrGRPCLeaseNotFound, requests + "true Put"},
		{pb.KV_Put_FullMethodName, nil, rpctypes.ErrGRPCTimeout, requests + "false Put"},
		{pb.KV_Put_FullMethodName, nil, context.Canceled, requests + "false Put"},
		{pb.KV_Range_FullMethodName, nil, rpctypes.ErrGRPCCompacted, "etcd_server_range_duration_seconds false"},
		{pb.KV_Txn_FullMethodName, txn(rangeOps, nil), nil, requests + "true ReadonlyTxn"},
		{pb.KV_Txn_FullMethodName, txn(rangeOps, putOps), nil, requests + "true Txn"},
		{pb.Auth_Authenticate_FullMethodName, nil, nil, requests + "true Authenticate"},
		{pb.Auth_UserAdd_FullMethodName, nil, nil, requests + "true AuthUserAdd"},
		{pb.Cluster_MemberPromote_FullMethodName, nil, nil, "etcd_server_learner_promote_successes"},
		{pb.Cluster_MemberPromote_FullMethodName, nil, rpctypes.ErrGRPCMemberNotFound, "etcd_server_learner_promote_failures membership: ID not found"},
		{pb.Cluster_MemberPromote_FullMethodName, nil, status.Error(codes.Unavailable, "member 2a is down"), "etcd_server_learner_promote_failures Unavailable"},
	} {
		r := prometheus.NewRegistry()
		NewMetrics(r, false).start(c.method, kindUnary).endUnary(c.req, c.err)
		if got := samples(t, r)[c.want]; got != 1 {
			t.Errorf("%s with error %v: %s is %v, want 1", c.method, c.err, c.want, got)
		}
	}
}

func TestDefragmentationIsInFlightUntilItEnds(t *testing.T) {
	r := prometheus.NewRegistry()
	c := NewMetrics(r, false).start(pb.Maintenance_Defragment_FullMethodName, kindUnary)
	during := samples(t, r)["etcd_disk_defrag_inflight"]
	c.endUnary(nil, rpctypes.ErrGRPCTimeout)
	if after := samples(t, r)["etcd_disk_defrag_inflight"]; during != 1 || after != 0 {
		t.Errorf("in flight: %v during the request and %v after it, want 1 and 0", during, after)
	}
}

// failingStream returns err from each send and receive.
type failingStream struct {
	grpc.ServerStream
	err error
}

func (s failingStream) SendMsg(any) error { return s.err }
func (s failingStream) RecvMsg(any) error { return s.err }

func TestStreamsCountMessagesAndFailures(t *testing.T) {
	r := prometheus.NewRegistry()
	watch := NewMetrics(r, false).method(pb.Watch_Watch_FullMethodName, kindBidi)
	for _, err := range []error{nil, nil, io.EOF, status.Error(codes.Canceled, "client left"), status.Error(codes.ResourceExhausted, "too large")} {
		s := endedStream{failingStream{err: err}, t.Context(), watch}
		if sent, received := s.SendMsg(nil), s.RecvMsg(nil); !errors.Is(sent, err) || !errors.Is(received, err) {
			t.Errorf("got %v and %v, want %v", sent, received, err)
		}
	}
	got := samples(t, r)
	for key, want := range map[string]float64{
		"grpc_server_msg_sent_total Watch etcdserverpb.Watch bidi_stream":     2,
		"grpc_server_msg_received_total Watch etcdserverpb.Watch bidi_stream": 2,
		"etcd_network_server_stream_failures_total watch send":                1,
		"etcd_network_server_stream_failures_total watch receive":             1,
	} {
		if got[key] != want {
			t.Errorf("%s is %v, want %v", key, got[key], want)
		}
	}
}

// countCall does what the interceptor does for the metrics of a successful unary RPC.
func countCall(m *Metrics, method string, req any) {
	c := m.start(method, kindUnary)
	m.client(kindUnary, []string{"3.7"})
	c.endUnary(req, nil)
}

func TestMetricsDoNotAllocate(t *testing.T) {
	m, req := NewMetrics(nil, true), txn(rangeOps, putOps)
	for _, method := range []string{pb.KV_Range_FullMethodName, pb.KV_Put_FullMethodName, pb.KV_Txn_FullMethodName} {
		if n := testing.AllocsPerRun(100, func() { countCall(m, method, req) }); n != 0 {
			t.Errorf("%s: %v allocations per call, want 0", method, n)
		}
	}
}

func BenchmarkMetrics(b *testing.B) {
	m := NewMetrics(nil, false)
	b.ReportAllocs()
	for b.Loop() {
		countCall(m, pb.KV_Range_FullMethodName, nil)
	}
}
