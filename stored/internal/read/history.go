package read

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// Limits of a chunk of history, beside its bytes.
const (
	historyRevisionsMax = 1000
	// revisionBytesMax is where a chunk ends in the middle of a revision.
	revisionBytesMax = 2 * ChunkBytesDefault
	// historyScanMax is how many revisions are looked at before the reader is
	// told how far it is.
	historyScanMax = 20000
	// historyChunkTime is when a chunk ends even in the middle of a revision, and even if it is empty. The caller then
	// sees progress, and other scans get their turn. The time is checked every historyRecordsMax records.
	historyChunkTime  = cluster.Patience / 2
	historyRecordsMax = 64
)

// Who is far behind reads in slices of time with rests between them; see historian.yields.
const (
	historyFarMin  = 20000 // revisions
	historyGainMin = 8     // revisions read for each that is written
	historySlice   = 300 * time.Microsecond
	historyRest    = 2 * time.Millisecond
)

// History serves one History call.
func (s *Server) History(req *storepb.HistoryRequest, g grpc.ServerStreamingServer[storepb.HistoryChunk]) error {
	ctx := g.Context()
	s.metrics.Histories.Inc()
	view, err := s.state.Wait(ctx, logid.ID{}, req.MinRevision)
	if err != nil {
		return err
	}
	to := req.To
	if to <= 0 {
		to = view.Revision
	}
	from := max(req.From, 1)
	compact := view.Compact
	if req.Retained {
		defer s.state.Retention.Hold(from)()
		compact = s.state.Unpurged()
	}
	if from < compact {
		return rpctypes.ErrGRPCCompacted
	}
	if view, err = s.state.Wait(ctx, logid.ID{}, to); err != nil {
		return err
	}
	h := &historian{server: s, ctx: ctx, request: req, compact: compact, began: view.Revision}
	h.rows = s.state.Rows.History(from, to, h.wants)
	defer h.rows.Close()
	for from <= to {
		chunk, err := h.chunk(from, to)
		if err == nil {
			err = s.state.Intact(from)
		}
		if err != nil {
			return s.asStatus(err)
		}
		if err := g.Send(chunk); err != nil {
			return err
		}
		if from = chunk.Through + 1; from <= to && h.yields(from) {
			if err := clock.Sleep(ctx, historyRest); err != nil {
				return err
			}
		}
	}
	return nil
}

// historian reads the events of one key range.
type historian struct {
	server  *Server
	ctx     context.Context
	request *storepb.HistoryRequest
	compact int64
	began   int64 // the store's revision
	rows    *rowstore.History
	// record is the current row, or nil if all its changes were sent. The next chunk begins after
	// told of them, because one delete or revoke may have more than a message holds.
	record *row.History
	told   int
}

// wants reports whether the request names a key, either alone or within its range.
func (h *historian) wants(key []byte) bool {
	lo, hi, single := kv.Bounds(h.request.Key, h.request.RangeEnd)
	if single {
		return string(key) == string(lo)
	}
	return string(key) >= string(lo) && (hi == nil || string(key) < string(hi))
}

// yields tells whether the reader, at a revision, should leave the cores to those who are up to
// date: cores are few, there is news for them, and it has far to go. But it must gain on the
// writers, or it would never arrive.
func (h *historian) yields(at int64) bool {
	now := h.server.state.View().Revision
	return cap(h.server.scans) == 1 && now > h.began && now-at > historyFarMin && at-h.request.From > historyGainMin*(now-h.began)
}

// chunk returns the next events between two revisions. It stops before the last revision if the chunk is full or
// historyChunkTime has passed. It first looks for the next row, which shows whether the chunk's last revision is
// complete. An incomplete revision makes the gateway split a watcher's backlog.
func (h *historian) chunk(from, to int64) (*storepb.HistoryChunk, error) {
	s := h.server
	if err := s.admit(h.ctx); err != nil {
		return nil, err
	}
	defer s.leave()
	view := s.state.View()
	c := &storepb.HistoryChunk{Through: to, CompactRevision: view.Compact, Revision: view.Revision}
	bytes, sliced, began := 0, h.yields(from), time.Now()
	deadline, revision := began.Add(historyChunkTime), from
	for scanned := 0; ; scanned++ {
		for h.record == nil {
			found, paused := h.rows.NextWithin(historyRecordsMax)
			if found {
				break
			}
			if !paused {
				return c, h.rows.Err()
			}
			if time.Now().After(deadline) {
				c.Through = revision - 1 // a further part of this revision may follow
				return c, nil
			}
		}
		r := h.rows.Row()
		if h.record == nil {
			record, err := row.DecodeHistory(r.Value)
			if err != nil {
				return nil, err
			}
			h.record, h.told = &record, 0
		}
		revision = int64(row.Number(r.Key))
		full := bytes >= ChunkBytesDefault || len(c.Revisions) >= historyRevisionsMax || scanned >= historyScanMax ||
			sliced && scanned > 0 && time.Since(began) >= historySlice
		if full && !row.IsHistoryPart(r.Key) || scanned > 0 && time.Now().After(deadline) {
			c.Through = revision - 1
			return c, nil
		}
		events, size, err := h.events(revision, h.record, revisionBytesMax-bytes, deadline)
		if err != nil {
			return nil, err
		}
		bytes += size
		if n := len(c.Revisions); n > 0 && c.Revisions[n-1].Revision == revision {
			c.Revisions[n-1].Events = append(c.Revisions[n-1].Events, events...)
		} else if len(events) > 0 {
			c.Revisions = append(c.Revisions, &buspb.Revision{Revision: revision, Events: events})
		}
		if h.told < len(h.record.Changes) {
			c.Through = revision - 1
			return c, nil
		}
		h.record = nil
	}
}

// events returns the next events of a revision within the range, until they fill room or the deadline has passed.
func (h *historian) events(revision int64, record *row.History, room int, deadline time.Time) (events []*buspb.Event, size int, err error) {
	for ; h.told < len(record.Changes) && size < room; h.told++ {
		c := record.Changes[h.told]
		if !h.wants(c.Key) {
			continue
		}
		event, err := h.event(c, revision, engine.Stamp(record.Stamp))
		if err != nil {
			return nil, 0, err
		}
		size += len(event.Key) + len(event.Kv) + len(event.PrevKv)
		if events = append(events, event); time.Now().After(deadline) {
			room = 0
		}
	}
	return events, size, nil
}

// event returns the event of one change.
func (h *historian) event(c row.Change, revision int64, at engine.Stamp) (event *buspb.Event, err error) {
	event = &buspb.Event{Key: c.Key, Delete: c.Delete}
	var put keyspace.Item
	if c.Delete {
		event.Kv = kv.EncodeDelete(c.Key, revision)
	} else {
		event.Kv = h.rows.Value(c.Key)
		if put, err = kv.Parse(event.Kv); err != nil {
			// Intact explains the missing value if a compaction has passed the revision.
			return nil, cmp.Or(h.server.state.Intact(revision), fmt.Errorf("%w: revision %d has no value for key %.80q", engine.ErrCorrupt, revision, c.Key))
		}
	}
	// What a compacted revision held is not told, even where it is still
	// there: stores purge at their own pace.
	if h.request.PrevKv && put.Version != 1 && revision-1 >= h.compact {
		event.PrevKv, err = h.previous(c.Key, &put, at)
	}
	return event, err
}

// previous returns the key-value that a change at a stamp has replaced. put is empty for a delete.
func (h *historian) previous(key []byte, put *keyspace.Item, at engine.Stamp) ([]byte, error) {
	rows, rowKey := h.server.state.Rows, row.Key(key)
	if put.Exists() && !rows.IndexFitsCache() { // the version number identifies the right predecessor
		value := rows.GetUnverified(rowKey, at-1)
		if prev, err := kv.Parse(value); err == nil && prev.Create == put.Create && prev.Version == put.Version-1 {
			return value, nil
		}
	}
	value, _, err := rows.GetReplaced(rowKey, at-1)
	// A compaction at this very revision removes the previous version, but not the event.
	if errors.Is(err, engine.ErrNotFound) || errors.Is(err, rowstore.ErrPurged) {
		return nil, nil
	}
	return value, err
}

// Hash hashes the keys at a revision, with the chained
// hash of the revision. It is the same on every store and engine at the same
// revision and compact revision.
func (s *Server) Hash(ctx context.Context, req *storepb.HashRequest) (*storepb.HashResponse, error) {
	view := s.state.View()
	if err := view.CheckRevision(req.Revision); err != nil {
		return nil, err
	}
	revision := req.Revision
	if revision <= 0 {
		revision = view.Revision
	}
	stamp, err := s.state.StampOf(revision)
	if err != nil {
		return nil, s.asStatus(err)
	}
	answer := &storepb.HashResponse{HashRevision: revision, CompactRevision: view.Compact, Revision: view.Revision, Epoch: uint64(view.Log.Epoch)}
	if req.BeforeCompaction && req.Revision > 0 && req.Revision == view.Compact {
		if answer.CompactRevision, err = s.state.CompactBefore(view.Compact); err != nil {
			return nil, s.asStatus(err)
		}
	}
	if revision > mvcc.FirstRevision {
		record, err := s.state.History(revision)
		if err != nil {
			return nil, s.asStatus(err)
		}
		answer.Chain = record.Hash
	}
	if req.ChainOnly {
		return answer, nil
	}
	answer.Hash, err = s.hash(ctx, answer, stamp)
	if err == nil {
		err = s.state.Intact(revision)
	}
	if err != nil {
		return nil, s.asStatus(err)
	}
	return answer, nil
}

// hash computes a checksum of a response's fields and of the keys that exist at a stamp. It omits tombstones, because each
// store purges them at its own pace.
func (s *Server) hash(ctx context.Context, of *storepb.HashResponse, stamp engine.Stamp) (uint32, error) {
	hash := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	var head [24]byte
	binary.LittleEndian.PutUint64(head[:], uint64(of.HashRevision))
	binary.LittleEndian.PutUint64(head[8:], uint64(of.CompactRevision))
	binary.LittleEndian.PutUint64(head[16:], of.Chain)
	hash.Write(head[:])
	it := s.state.Rows.Batched(engine.IterOptions{Lower: []byte{row.PrefixKey}, Upper: []byte{row.PrefixKey + 1}, At: stamp})
	defer it.Close()
	for more := true; more && ctx.Err() == nil && s.admit(ctx) == nil; s.leave() {
		for bytes := 0; bytes < ChunkBytesDefault; { // then other scans have their turn
			if more = it.Next(); !more {
				break
			}
			r := it.Row()
			bytes += len(r.Key) + len(r.Value)
			hash.Write(r.Key)
			hash.Write(r.Value)
		}
	}
	if err := errors.Join(it.Err(), ctx.Err()); err != nil {
		return 0, err
	}
	return hash.Sum32(), nil
}
