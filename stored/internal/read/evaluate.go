package read

import (
	"cmp"
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/store"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

var (
	errMalformed = status.Error(codes.InvalidArgument, "quartet: malformed read")
	errNotARead  = status.Error(codes.InvalidArgument, "quartet: a transaction that writes is not a read")
	errLarge     = errors.New("quartet: answer is too large")
	errNotInline = errors.New("quartet: the read needs a worker")
)

// budget limits one read: its duration, the bytes of its result, its memory, and the keys that it visits.
type budget struct {
	ctx         context.Context
	bytes, keys int
	take        func(now, later int64) bool // see kv.Limits
	returned    int                         // the key-values in the result of a transaction
	inline      bool                        // the read must not use the row store, or visit more than one key
}

// snapshot returns the state at a revision, limited by the budget.
func (s *Server) snapshot(revision int64, b *budget) *mvcc.Snapshot {
	return s.state.At(revision).Until(b.ctx).Within(&b.keys).InMemory(b.inline)
}

// evaluateInline evaluates a read that needs at most one key and no disk. It returns false for any other read.
func (s *Server) evaluateInline(ctx context.Context, r *storepb.ReadRequest, result *storepb.ReadResult) bool {
	if r.Kind == storepb.ReadRequest_TXN || r.Kind == storepb.ReadRequest_LEASE {
		return false
	}
	err := s.answerRead(r, &budget{ctx: ctx, bytes: SmallBytesMax, inline: true}, result)
	if errors.Is(err, errNotInline) || errors.Is(err, mvcc.ErrNotInMemory) {
		return false
	}
	s.finish(ctx, r, result, err)
	return true
}

// evaluate evaluates any small read. A read that turns out to be long starts again when it has a slot.
func (s *Server) evaluate(ctx context.Context, r *storepb.ReadRequest) *storepb.ReadResult {
	result := &storepb.ReadResult{}
	err := ctx.Err()
	if err == nil {
		err = s.answerRead(r, &budget{ctx: ctx, bytes: SmallBytesMax, keys: shortKeysMax}, result)
	}
	if errors.Is(err, mvcc.ErrLongWalk) {
		err = s.answerLong(ctx, r, result)
	}
	s.finish(ctx, r, result, err)
	return result
}

func (s *Server) answerLong(ctx context.Context, r *storepb.ReadRequest, result *storepb.ReadResult) error {
	select {
	case s.long <- struct{}{}:
		defer func() { <-s.long }()
	case <-ctx.Done():
		return ctx.Err()
	}
	return s.answerRead(r, &budget{ctx: ctx, bytes: SmallBytesMax, keys: smallKeysMax}, result)
}

// finish adds the read's ID and the error of its evaluation to a result.
func (s *Server) finish(ctx context.Context, r *storepb.ReadRequest, result *storepb.ReadResult, err error) {
	result.Id = r.Id
	if errors.Is(err, errLarge) || errors.Is(err, mvcc.ErrLongWalk) {
		result.Large, result.Body = true, nil
		return
	}
	if err != nil {
		err = s.asStatus(err)
		if code := status.Code(err); code == codes.Internal || code == codes.Unavailable || ctx.Err() != nil {
			err = errs.ErrNotReady // the store has failed, so the gateway asks another store
		}
		result.Body, result.Error = nil, errs.Text(err)
		result.Revision = max(result.Revision, s.state.View().Revision)
	}
}

// answerRead answers who may ask, as of what was read, or says errLarge.
func (s *Server) answerRead(r *storepb.ReadRequest, b *budget, result *storepb.ReadResult) (err error) {
	before := s.state.Auth()
	if err := permitted(before, r); err != nil {
		return err
	}
	switch r.Kind {
	case storepb.ReadRequest_RANGE:
		err = s.evaluateRange(r.Body, b, result)
	case storepb.ReadRequest_TXN:
		err = s.evaluateTxn(r.Body, b, result)
	case storepb.ReadRequest_LEASE:
		if err = s.evaluateLease(r.Body, b, result); errors.Is(err, rowstore.ErrPurged) {
			err = errs.ErrNotReady // a purge has overtaken the read, so the gateway repeats it
		}
	case storepb.ReadRequest_ALARMS:
		err = s.evaluateAlarms(r.Body, result)
	case storepb.ReadRequest_AUTH:
		err = s.evaluateAuth(r.Body, result)
	case storepb.ReadRequest_TOKENS:
		err = s.evaluateTokens(r.Body, result)
	default:
		err = errMalformed
	}
	if after := s.state.Auth(); err == nil && after != before {
		err = permitted(after, r)
	}
	return err
}

// evaluateRange evaluates a range. It returns errLarge as soon as the range is likely to need a scan, if possible before
// it reads a file.
func (s *Server) evaluateRange(body []byte, b *budget, result *storepb.ReadResult) error {
	var req etcdserverpb.RangeRequest
	if err := proto.Unmarshal(body, &req); err != nil {
		return errMalformed
	}
	if b.inline && len(req.RangeEnd) > 0 {
		return errNotInline
	}
	var rows []byte
	if !b.inline {
		size := s.state.UnreadSize(&req, b.bytes)
		if size.Response > b.bytes {
			return errLarge
		}
		if size.Rows > 0 {
			buffer := store.ChunkPool{}.Get(size.Rows)
			defer store.ChunkPool{}.Put(buffer)
			rows = *buffer
		}
	}
	answer, revision, err := s.ranged(&req, b, rows)
	if errors.Is(err, mvcc.ErrLongWalk) && kv.InKeyOrder(&req) && !req.CountOnly && req.Limit == 0 {
		return errLarge // thousands of keys rarely fit, so a second attempt would be in vain
	}
	if err != nil {
		return err
	}
	result.Revision = revision
	if answer.Large {
		return errLarge
	}
	result.Body = store.EncodeRange(answer)
	probe := req.CountOnly && len(req.RangeEnd) == 0 && string(req.Key) == "\x00" // a gateway sends it at each scrape
	if !probe {
		s.metrics.Ranges.Inc() // a large range is counted by its scan
	}
	return nil
}

// ranged evaluates a range, whose values may use the memory of rows. It also returns the revision for the response's header.
func (s *Server) ranged(req *etcdserverpb.RangeRequest, b *budget, rows []byte) (*kv.Ranged, int64, error) {
	view := s.state.View()
	if err := kv.CheckRange(req); err != nil {
		return nil, view.Revision, err
	}
	asked := max(0, req.Revision)
	if asked > view.Revision {
		// The keyspace is ahead of the view by what is being applied.
		return nil, view.Revision, view.CheckRevision(asked)
	}
	if err := view.CheckRevision(asked); err != nil {
		return nil, view.Revision, err
	}
	snapshot := s.snapshot(asked, b).Into(rows)
	answer, err := kv.Range(snapshot.For(req), req, kv.Limits{Bytes: b.bytes, Take: b.take})
	if err == nil {
		err = s.state.Intact(snapshot.Revision())
	}
	if err == nil && !answer.Large {
		snapshot.Finish()
	}
	revision := view.Revision
	if asked == 0 {
		revision = snapshot.Revision()
	}
	return answer, revision, err
}

// Numbers of fields of the responses that are put together here.
const (
	fieldLeaseID      = 2
	fieldLeaseTTL     = 3
	fieldLeaseGranted = 4
	fieldLeaseKeys    = 5
	ttlOfNone         = -1
)

// evaluateTxn evaluates a transaction of ranges. Its comparisons and its ranges without a revision read one revision.
func (s *Server) evaluateTxn(body []byte, b *budget, result *storepb.ReadResult) error {
	var req etcdserverpb.TxnRequest
	if err := proto.Unmarshal(body, &req); err != nil {
		return errMalformed
	}
	present := s.snapshot(0, b)
	result.Revision = present.Revision()
	oldest := result.Revision
	txn, err := kv.ReadTxn(present, &req, kv.Limits{Bytes: b.bytes, Take: b.take}, func(r *etcdserverpb.RangeRequest) (kv.Source, error) {
		if r == nil {
			return nil, errNotARead
		}
		src := present
		if r.Revision > 0 {
			src = s.snapshot(r.Revision, b)
			oldest = min(oldest, r.Revision)
		}
		return src.For(r), cmp.Or(kv.CheckRange(r), mvcc.CheckTxnRevision(r.Revision, result.Revision, s.state.View().Compact))
	})
	err = cmp.Or(err, s.state.Intact(oldest))
	if err != nil {
		return err
	}
	if txn.Large {
		return errLarge
	}
	present.Finish()
	result.Body = txn.Encode(result.Revision)
	b.returned = txn.Keys()
	s.metrics.Ranges.Add(float64(len(txn.Ranges)))
	if len(txn.Ranges) > 1 {
		s.metrics.Txns.Inc()
	}
	return nil
}

// evaluateAlarms lists the raised alarms of the asked type.
func (s *Server) evaluateAlarms(body []byte, result *storepb.ReadResult) error {
	var req etcdserverpb.AlarmRequest
	if err := proto.Unmarshal(body, &req); err != nil {
		return errMalformed
	}
	view := s.state.View()
	result.Revision = view.Revision
	if s.OverQuota != nil {
		result.OverQuota = s.OverQuota()
	}
	var err error
	result.Body, err = proto.Marshal(&etcdserverpb.AlarmResponse{Alarms: view.Raised(req.Alarm)})
	return err
}

// evaluateLease returns the granted TTL of a lease, and its keys on request. Only the lessor knows the remaining time, so
// the TTL is 0, or -1 if the lease does not exist.
func (s *Server) evaluateLease(body []byte, b *budget, result *storepb.ReadResult) error {
	var req etcdserverpb.LeaseTimeToLiveRequest
	if err := proto.Unmarshal(body, &req); err != nil {
		return errMalformed
	}
	view := s.state.View()
	result.Revision = view.Revision
	l, ok, err := mvcc.StoredLease(s.state.Rows, req.ID, view.Stamp)
	if err != nil {
		return s.asStatus(err)
	}
	out := kv.AppendInt(nil, fieldLeaseID, req.ID)
	if !ok {
		result.Body = kv.AppendInt(out, fieldLeaseTTL, ttlOfNone)
		return nil
	}
	out = kv.AppendInt(out, fieldLeaseGranted, l.TTL)
	fits := true
	if req.Keys {
		err = mvcc.StoredAttached(s.state.Rows, req.ID, l, view.Stamp, func(key []byte) bool {
			out = kv.AppendMessage(out, fieldLeaseKeys, key)
			// append needs the memory for a larger copy.
			fits = len(out) <= b.bytes && (b.take == nil || b.take(int64(len(key)), int64(len(key))/2*3))
			return fits
		})
	}
	if !fits {
		return errLarge
	}
	result.Body = out
	return s.asStatus(err)
}
