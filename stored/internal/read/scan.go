package read

import (
	"context"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	memory "github.com/quartet-kv/quartet/services/lib/budget"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/store"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
)

// Scan serves one large range, or another large read.
func (s *Server) Scan(req *storepb.ScanRequest, g grpc.ServerStreamingServer[storepb.ScanChunk]) error {
	ctx := g.Context()
	s.metrics.Scans.Inc()
	var r etcdserverpb.RangeRequest
	if err := proto.Unmarshal(req.Range, &r); err != nil {
		return errMalformed
	}
	view, err := s.state.Wait(ctx, minPosition(req), req.MinRevision)
	if err != nil {
		return err
	}
	if req.Read != nil {
		return s.asStatus(s.sendWhole(req.Read, g))
	}
	if err := kv.CheckRange(&r); err != nil {
		return err
	}
	if err := view.CheckRevision(r.Revision); err != nil {
		return err
	}
	c := &chunker{server: s, ctx: ctx, stream: g, request: req, revision: view.Revision}
	if err := c.permitted(); err != nil {
		return err
	}
	s.metrics.Ranges.Inc()
	run := func(take func(now, later int64) bool) error { return c.run(&r, take) }
	// A RangeStream sets ChunkBytes. Its client may stop reading, and must not keep other reads waiting.
	if kv.InKeyOrder(&r) || req.ChunkBytes > 0 {
		allowance := memory.NewAllowance(s.state.MemoryLimit)
		return s.asStatus(run(allowance.Take))
	}
	return s.asStatus(s.holding(ctx, run))
}

// admit waits for a turn to scan.
func (s *Server) admit(ctx context.Context) error {
	select {
	case s.scans <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *Server) leave() { <-s.scans }

// chunker sends a range chunk by chunk.
type chunker struct {
	server   *Server
	ctx      context.Context
	stream   grpc.ServerStreamingServer[storepb.ScanChunk]
	request  *storepb.ScanRequest
	src      *mvcc.Snapshot
	revision int64 // the store's when the scan began

	auth  *auth.State // as of which the caller may read
	shape kv.Ranged   // how an item is shown
	chunk []byte
	keys  uint32
	sent  int64 // keys of earlier chunks
	any   bool
}

// run waits for a turn to scan, and sends the range. take limits the memory of a range that is not in key order.
func (c *chunker) run(r *etcdserverpb.RangeRequest, take func(now, later int64) bool) error {
	err := c.server.admit(c.ctx)
	if err != nil {
		return err
	}
	defer c.server.leave()
	c.src = c.server.state.At(max(0, r.Revision)).Until(c.ctx).For(r)
	if r.Revision <= 0 {
		c.revision = c.src.Revision()
	}
	c.shape = kv.Ranged{KeysOnly: r.KeysOnly}
	lo, hi, single := kv.Bounds(r.Key, r.RangeEnd)
	if single || r.CountOnly || !kv.InKeyOrder(r) {
		return c.gathered(r, take)
	}
	return c.streamed(lo, hi, r.Limit)
}

// permitted asks again whenever users or roles changed.
func (c *chunker) permitted() error {
	now := c.server.state.Auth()
	if now == c.auth {
		return nil
	}
	c.auth = now
	caller := auth.Caller{User: c.request.User, Revision: c.request.AuthRevision}
	return permittedRange(now, caller, c.request.Range)
}

// gathered sends a range whose keys must be selected first. It reads each value only when it sends it, and needs no memory
// for an encoding of the whole.
func (c *chunker) gathered(r *etcdserverpb.RangeRequest, take func(now, later int64) bool) error {
	selection := proto.CloneOf(r)
	selection.KeysOnly = true
	answer, err := kv.Range(c.src, selection, kv.Limits{Take: func(now, _ int64) bool { return take(now, 0) }})
	if err != nil {
		return err
	}
	if answer.Large {
		return errLarge
	}
	for i, it := range answer.Items {
		answer.Items[i] = keyspace.Item{} // a gateway in this process needs the memory
		if it.ValueOmitted && !r.KeysOnly {
			it, err = c.src.Get(it.Key)
		}
		if err == nil {
			err = c.add(&it)
		}
		if err != nil {
			return err
		}
	}
	return c.send(&storepb.ScanChunk{Last: true, More: answer.More, Count: answer.Count})
}

// streamed sends the range as it is walked.
func (c *chunker) streamed(lo, hi []byte, limit int64) error {
	last := &storepb.ScanChunk{Last: true}
	var failed error
	want := 0
	if limit > 0 {
		want = int(min(limit+1, int64(keyspace.ChunkMax)))
	}
	err := c.src.Transient().Ascend(lo, hi, want, func(it *keyspace.Item) bool {
		if limit > 0 && c.sent+int64(c.keys) == limit {
			last.More = true
			return false
		}
		failed = c.add(it)
		return failed == nil
	})
	if err != nil {
		return err
	}
	if failed != nil {
		return failed
	}
	last.Count = c.sent + int64(c.keys)
	if last.More {
		if last.Count, err = c.src.Count(lo, hi); err != nil {
			return err
		}
	}
	return c.send(last)
}

// add puts an item into the open chunk, and sends that when it is full.
func (c *chunker) add(it *keyspace.Item) error {
	limit := int(c.request.ChunkBytes)
	if limit <= 0 {
		limit = ChunkBytesDefault
	}
	limit = min(limit, chunkBytesMax)
	if c.chunk == nil {
		c.chunk = c.room(limit)
	}
	c.chunk = c.shape.AppendItem(c.chunk, it)
	c.keys++
	firstFull := !c.any && c.request.FirstKeys > 0 && c.keys >= c.request.FirstKeys
	if len(c.chunk) < limit && !firstFull {
		return nil
	}
	return c.send(&storepb.ScanChunk{})
}

// room returns an empty buffer for a chunk of about limit bytes, or nil for a short first chunk.
func (c *chunker) room(limit int) []byte {
	if !c.any && c.request.FirstKeys > 0 {
		return nil
	}
	return (*store.ChunkPool{}.Get(limit + limit/16))[:0]
}

// send sends what is open. Others may scan while it waits for the receiver.
func (c *chunker) send(chunk *storepb.ScanChunk) error {
	if err := c.server.state.Intact(c.src.Revision()); err != nil {
		return err
	}
	if err := c.permitted(); err != nil {
		return err
	}
	chunk.Kvs, chunk.Keys, chunk.Revision = c.chunk, c.keys, c.revision
	chunk.RaftTerm = uint64(c.server.state.View().Term)
	c.sent += int64(c.keys)
	c.chunk, c.keys, c.any = nil, 0, true
	c.server.leave()
	err := c.stream.Send(chunk)
	if !chunk.Last {
		clock.Rest()
	}
	// The turn is taken again even after an error: Scan gives it back.
	c.server.scans <- struct{}{}
	return err
}
