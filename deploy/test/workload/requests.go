package workload

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Calls as etcd's requests, and its responses as answers. They go by the generated clients,
// since clientv3 takes grants and revokes for safe to send twice.

// groupTTL, in seconds, outlasts a group's calls by far: the model knows no time. When
// leases end by themselves is for leases.go.
const groupTTL = 600

// patiently waits for a connection, as clientv3's calls do.
var patiently = grpc.WaitForReady(true)

func do(ctx context.Context, conn *grpc.ClientConn, c call) answer {
	ask := transact
	if c.plain() {
		ask = request
	}
	a, err := ask(ctx, conn, c)
	deadline, _ := ctx.Deadline()
	if status.Code(err) == codes.DeadlineExceeded && time.Until(deadline) > time.Second {
		return answer{outcome: refused} // the server's timeout, after which clientv3 sends writes again
	}
	if err != nil {
		return answer{outcome: outcomeOf(err)}
	}
	return a
}

// outcomeOf is what a client may conclude from an error.
func outcomeOf(err error) outcome {
	if errors.Is(err, rpctypes.ErrGRPCLeaseNotFound) || errors.Is(err, rpctypes.ErrGRPCLeaseExist) {
		return wrongLease
	}
	switch s := status.Convert(err); s.Code() {
	case codes.Unavailable:
		if s.Message() == "there is no connection available" { // clientv3 sends writes again after it
			return refused
		}
		return open
	case codes.DeadlineExceeded, codes.Canceled, codes.Internal, codes.Unknown:
		return open
	default:
		return refused
	}
}

func request(ctx context.Context, conn *grpc.ClientConn, c call) (answer, error) {
	kv, leases := pb.NewKVClient(conn), pb.NewLeaseClient(conn)
	told := func(h *pb.ResponseHeader, r result) answer {
		return answer{outcome: succeeded, results: []result{r}, revision: h.GetRevision()}
	}
	switch o := c.then[0]; o.verb {
	case get:
		resp, err := kv.Range(ctx, c.encode(o).GetRequestRange(), patiently)
		return told(resp.GetHeader(), found(resp.GetCount(), resp.GetKvs()...)), err
	case put:
		resp, err := kv.Put(ctx, c.encode(o).GetRequestPut(), patiently)
		return told(resp.GetHeader(), replaced(resp)), err
	case remove:
		resp, err := kv.DeleteRange(ctx, c.encode(o).GetRequestDeleteRange(), patiently)
		return told(resp.GetHeader(), found(resp.GetDeleted(), resp.GetPrevKvs()...)), err
	case grant:
		_, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: c.group.lease(), TTL: groupTTL}, patiently)
		return told(nil, result{}), err // its header promises nothing about keys
	default:
		resp, err := leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: c.group.lease()}, patiently)
		return told(resp.GetHeader(), result{}), err
	}
}

func transact(ctx context.Context, conn *grpc.ClientConn, c call) (answer, error) {
	var txn pb.TxnRequest
	for _, when := range c.when {
		compare := &pb.Compare{Target: pb.Compare_MOD, Result: pb.Compare_LESS, TargetUnion: &pb.Compare_ModRevision{ModRevision: when.revision + 1}}
		if when.value != "" {
			compare = &pb.Compare{Target: pb.Compare_VALUE, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_Value{Value: []byte(when.value)}}
		}
		compare.Key, compare.RangeEnd = c.group.bounds(when.span)
		txn.Compare = append(txn.Compare, compare)
	}
	for _, o := range c.then {
		txn.Success = append(txn.Success, c.encode(o))
	}
	for _, o := range c.otherwise {
		txn.Failure = append(txn.Failure, c.encode(o))
	}
	resp, err := pb.NewKVClient(conn).Txn(ctx, &txn, patiently)
	if err != nil {
		return answer{}, err
	}
	a := answer{outcome: failed, revision: resp.Header.Revision}
	if resp.Succeeded {
		a.outcome = succeeded
	}
	for _, r := range resp.Responses {
		switch r := r.Response.(type) {
		case *pb.ResponseOp_ResponseRange:
			a.results = append(a.results, found(r.ResponseRange.Count, r.ResponseRange.Kvs...))
		case *pb.ResponseOp_ResponsePut:
			a.results = append(a.results, replaced(r.ResponsePut))
		case *pb.ResponseOp_ResponseDeleteRange:
			a.results = append(a.results, found(r.ResponseDeleteRange.Deleted, r.ResponseDeleteRange.PrevKvs...))
		}
	}
	return a, nil
}

// look is what a serializable range saw, which no order of calls binds.
type look struct {
	group group
	span
	at  int64 // revision whose state it is
	saw []item
}

// lookAt reads serializably, and then some revisions before what it saw.
func lookAt(ctx context.Context, conn *grpc.ClientConn, g group, in span, back int64) (look, error) {
	kv, r := pb.NewKVClient(conn), &pb.RangeRequest{Serializable: true}
	r.Key, r.RangeEnd = g.bounds(in)
	resp, err := kv.Range(ctx, r, patiently)
	if err != nil {
		return look{}, err
	}
	at := resp.Header.Revision
	if r.Revision = at - back; back > 0 && r.Revision > 0 {
		// It may be compacted, or in the future of the gateway that is asked next.
		if past, err := kv.Range(ctx, r, patiently); err == nil {
			resp, at = past, r.Revision
		}
	}
	return look{g, in, at, found(resp.Count, resp.Kvs...).items}, nil
}

func (c call) encode(o op) *pb.RequestOp {
	key, end := c.group.bounds(o.span)
	switch o.verb {
	case get:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key, RangeEnd: end, Limit: int64(o.limit)}}}
	case put:
		r := &pb.PutRequest{Key: key, Value: []byte(c.value), PrevKv: true}
		if o.leased {
			r.Lease = c.group.lease()
		}
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: r}}
	default:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key, RangeEnd: end, PrevKv: true}}}
	}
}

func (g group) bounds(s span) (key, end []byte) {
	if s != only(s.from) {
		end = []byte(g.key(s.to))
	}
	return []byte(g.key(s.from)), end
}

func found(count int64, kvs ...*mvccpb.KeyValue) result {
	r := result{count: int(count)}
	for _, kv := range kvs {
		r.items = append(r.items, item{string(kv.Key), string(kv.Value), kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease})
	}
	return r
}

func replaced(resp *pb.PutResponse) result {
	if resp.GetPrevKv() == nil {
		return result{}
	}
	return found(1, resp.PrevKv)
}
