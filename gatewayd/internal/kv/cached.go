package kv

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/quartet-kv/quartet/gatewayd/internal/cache"
	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/kv"
	"github.com/quartet-kv/quartet/services/store"
)

const (
	// cachedBytesMax is the size above which a cached range takes the turn of a scan. It is also the size of its chunks.
	cachedBytesMax = 1 << 20
	// chunkBytesMax is a store's limit for the chunks of a stream.
	chunkBytesMax = 8 << 20
	// cachedTxnBytesMax is the size above which a store serves a transaction, because a store limits how many it builds.
	cachedTxnBytesMax = 8 << 20
	// opBytesMax is what a transaction adds to the body of each range.
	opBytesMax = 32
)

// Field numbers of TxnResponse and ResponseOp.
const (
	fieldSucceeded = 2
	fieldResponses = 3
	fieldOpRange   = 1
)

// cacheUse is the cache as one call uses it. A call may read several times, but must miss only once, because a second miss
// loads the keys.
type cacheUse struct{ cache *cache.Cache }

func (u *cacheUse) rangeKeys(ctx context.Context, r *rangeRequest, floor store.Floor, bytesMax int) (*cache.Answer, error) {
	if u.cache == nil {
		return nil, nil
	}
	return u.record(u.cache.Range(ctx, &r.Msg, floor, bytesMax))
}

func (u *cacheUse) txn(ctx context.Context, r *txnRequest, serializable bool, floor store.Floor) (*cache.Answer, error) {
	if u.cache == nil {
		return nil, nil
	}
	return u.record(u.cache.Txn(ctx, &r.Msg, serializable, floor, cachedTxnBytesMax))
}

func (u *cacheUse) record(a *cache.Answer, err error) (*cache.Answer, error) {
	if a == nil {
		u.cache = nil
	}
	return a, err
}

// rangeCall is one call of Range or RangeStream.
type rangeCall struct {
	*rangeRequest
	cached cacheUse
}

// smallRange is the body of a RangeResponse. If large is true, it has nothing, and the caller must use scanChunks.
type smallRange struct {
	revision int64
	term     uint64
	body     []byte
	large    bool
}

// readSmall serves a range from the cache or from a store.
func (s *Server) readSmall(ctx context.Context, r *rangeCall, floor store.Floor) (smallRange, error) {
	a, err := r.cached.rangeKeys(ctx, r.rangeRequest, floor, cachedBytesMax)
	switch {
	case err != nil:
		return smallRange{}, err
	case a != nil && a.Ranges[0].Large:
		return smallRange{large: true}, nil
	case a != nil:
		return smallRange{revision: a.Revision, term: a.Term, body: a.Ranges[0].AppendBody(nil)}, nil
	}
	result, err := s.Reader.Read(ctx, rpc.Read(ctx, storepb.ReadRequest_RANGE, r.Raw), floor)
	if err != nil {
		return smallRange{}, err
	}
	return smallRange{result.Revision, uint64(result.Term), result.Body, result.Large}, nil
}

// sendChunks passes a range from the cache to each, in the chunks that a store would send for req.
func sendChunks(a *cache.Answer, req *storepb.ScanRequest, each func(*storepb.ScanChunk) error) error {
	ranged, chunk := a.Ranges[0], &storepb.ScanChunk{}
	bytesMax, keysMax := min(cmp.Or(int(req.ChunkBytes), cachedBytesMax), chunkBytesMax), int(req.FirstKeys)
	for i := range ranged.Items {
		chunk.Kvs = ranged.AppendItem(chunk.Kvs, &ranged.Items[i])
		if len(chunk.Kvs) < bytesMax && i+1 != keysMax {
			continue
		}
		err := each(chunk)
		if err != nil {
			return err
		}
		chunk, keysMax = &storepb.ScanChunk{}, 0
	}
	chunk.Last, chunk.Revision, chunk.RaftTerm, chunk.More, chunk.Count = true, a.Revision, a.Term, ranged.More, ranged.Count
	return each(chunk)
}

// txnResponse encodes a transaction that the cache has served. It returns errNoRoom if claim cannot grow with the response.
func (s *Server) txnResponse(a *cache.Answer, claim *flow.Claim) (*codec.Response, error) {
	var bytes int64
	for _, ranged := range a.Ranges {
		bytes += int64(ranged.Size())
	}
	if !claim.Grow(bytes) {
		return nil, errNoRoom
	}
	body := make([]byte, 0, bytes+int64(len(a.Ranges)+1)*opBytesMax)
	if a.Succeeded {
		body = kv.AppendInt(body, fieldSucceeded, 1)
	}
	for _, ranged := range a.Ranges {
		response := ranged.AppendBody(kv.AppendHeader(nil, a.Revision))
		body = protowire.AppendTag(body, fieldResponses, protowire.BytesType)
		body = protowire.AppendVarint(body, uint64(protowire.SizeTag(fieldOpRange)+protowire.SizeBytes(len(response))))
		body = kv.AppendMessage(body, fieldOpRange, response)
	}
	return s.Edge.Answer(a.Revision, a.Term, body), nil
}
