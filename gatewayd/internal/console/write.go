package console

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// writeTimeout limits a write, including the upload of its value.
const writeTimeout = 30 * time.Second

// writeResult is the response to a put or a deletion.
type writeResult struct {
	// Succeeded is false after a conflict, which changes nothing.
	Succeeded bool
	Revision  int64
	// Current is the version that caused the conflict. It is nil if the key does not exist.
	Current *valuePage
}

// condition names a key and the revision of its last change, as the user saw it. The revision of an absent key is 0.
type condition struct {
	key      []byte
	revision int64
}

// conditionOf reads the parameters "key" and "revision". Both are required, so no write is unconditional.
func conditionOf(r *http.Request) (condition, error) {
	params := r.URL.Query() // FormValue could consume the body
	key := params.Get("key")
	revision, err := strconv.ParseInt(params.Get("revision"), 10, 64)
	if err != nil || revision < 0 || key == "" {
		return condition{}, badRequest("a write needs a key and the revision of its last change, or 0 for a new key")
	}
	return condition{[]byte(key), revision}, nil
}

// put stores the request's body as the value of a key. An existing key keeps its lease.
func (c *Console) put(ctx context.Context, r *http.Request) (writeResult, error) {
	seen, err := conditionOf(r)
	if err != nil {
		return writeResult{}, err
	}
	body := flow.NewBody(ctx, r.Body, c.ValueBytesMax)
	defer body.Release()
	value, err := io.ReadAll(io.LimitReader(body, c.ValueBytesMax+1))
	if errors.Is(err, errs.ErrRequestTooManyRequests) {
		return writeResult{}, err
	}
	if err != nil {
		return writeResult{}, badRequest("the value did not arrive completely")
	}
	if int64(len(value)) > c.ValueBytesMax {
		discard(r)
		return writeResult{}, writeError(rpctypes.ErrGRPCRequestTooLarge)
	}
	put := &pb.PutRequest{Key: seen.key, Value: value, IgnoreLease: seen.revision > 0}
	return c.commit(ctx, seen, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
}

// remove deletes one key.
func (c *Console) remove(ctx context.Context, r *http.Request) (writeResult, error) {
	seen, err := conditionOf(r)
	if err != nil {
		return writeResult{}, err
	}
	deletion := &pb.DeleteRangeRequest{Key: seen.key}
	return c.commit(ctx, seen, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: deletion}})
}

// commit applies op if the condition holds. Otherwise the same transaction reads the key's current version.
func (c *Console) commit(ctx context.Context, seen condition, op *pb.RequestOp) (writeResult, error) {
	resp, err := pb.NewKVClient(c.Conn).Txn(ctx, &pb.TxnRequest{
		Compare: []*pb.Compare{{
			Key: seen.key, Target: pb.Compare_MOD, Result: pb.Compare_EQUAL,
			TargetUnion: &pb.Compare_ModRevision{ModRevision: seen.revision},
		}},
		Success: []*pb.RequestOp{op},
		Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: seen.key}}}},
	})
	if err != nil {
		return writeResult{}, writeError(err)
	}
	result := writeResult{Succeeded: resp.Succeeded, Revision: resp.Header.GetRevision()}
	current := resp.Responses[0].GetResponseRange().GetKvs()
	if len(current) > 0 {
		result.Current = new(c.valuePageOf(current[0]))
	}
	return result, nil
}

// writeError turns the refusal by a limit, an alarm or a learner into a bad request.
// The page would otherwise take it for an expired session or for a write with an unknown result.
func writeError(err error) error {
	s := status.Convert(err)
	if errors.Is(err, rpctypes.ErrGRPCRequestTooLarge) || s.Code() == codes.ResourceExhausted || s.Code() == codes.FailedPrecondition {
		return badRequest(s.Message())
	}
	return err
}
