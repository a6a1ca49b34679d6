package transfer

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
)

// exportsMax limits the concurrent exports.
const exportsMax = 4

// Sync returns when the store has a checkpoint at or after an index.
type Sync func(ctx context.Context, index logid.Index) error

// Sender serves the Export calls of one store.
type Sender struct {
	state *mvcc.State
	pins  *Pins
	sync  Sync
	limit *rate.Limiter
	bytes prometheus.Counter
	log   *slog.Logger
	slots chan struct{}
}

// NewSender returns a Sender whose transfers together send at most bytesPerSecond.
func NewSender(state *mvcc.State, pins *Pins, sync Sync, bytesPerSecond int64, sent prometheus.Counter, log *slog.Logger) *Sender {
	return &Sender{
		state: state, pins: pins, sync: sync, bytes: sent, log: log,
		limit: rate.NewLimiter(rate.Limit(bytesPerSecond), mvcc.ChunkBytes),
		slots: make(chan struct{}, exportsMax),
	}
}

// Serve serves one Export call.
func (s *Sender) Serve(req *storepb.ExportRequest, g grpc.ServerStreamingServer[storepb.ExportChunk]) error {
	select {
	case s.slots <- struct{}{}:
		defer func() { <-s.slots }()
	default:
		return errs.ErrTooManyRequests
	}
	c := copying{Sender: s, stream: g}
	if err := c.begin(req); err != nil {
		return err
	}
	defer c.rows.Close()
	s.log.Info("sending a state transfer", "index", uint64(c.pos.Log.Index), "stamp", uint64(c.pos.Stamp), "resumed", req.Resume != nil)
	if err := c.send(); err != nil {
		return err
	}
	s.pins.Release(c.pos)
	return nil
}

// copying is one call.
type copying struct {
	*Sender
	stream grpc.ServerStreamingServer[storepb.ExportChunk]
	pos    engine.Position
	rows   *mvcc.Rows
	crc    uint32
}

// begin pins the state that is copied and finds the first row to send.
func (c *copying) begin(req *storepb.ExportRequest) error {
	if r := req.Resume; r != nil {
		c.pos, c.crc = engine.Position{Log: logid.FromProto(r.At), Stamp: engine.Stamp(r.Stamp)}, r.Crc
		if !c.pins.Extend(c.pos) {
			return errs.ErrExportGone
		}
	} else {
		if err := c.sync(c.stream.Context(), max(logid.Index(req.MinIndex), c.state.View().Log.Index)); err != nil {
			return err
		}
		c.pos = c.pins.Take(c.state.Rows.Synced)
	}
	meta, floor, err := c.state.MetaAt(c.pos.Stamp)
	if err != nil {
		return err
	}
	c.rows = mvcc.NewRows(c.state.Rows, c.pos.Stamp, floor, meta.Compact)
	c.rows.ExpectKeys(meta.Keys)
	if r := req.Resume; r != nil && len(r.Key) > 0 && !c.rows.SkipTo(r.Key, engine.Stamp(r.RowStamp)) {
		c.rows.Close()
		return errors.Join(c.rows.Err(), errs.ErrExportGone)
	}
	return nil
}

func (c *copying) send() error {
	bytes := c.state.Rows.Sizes().Live
	for {
		chunk := &storepb.ExportChunk{At: c.pos.Log.Proto(), Stamp: uint64(c.pos.Stamp), Bytes: bytes}
		size := 0
		for size < mvcc.ChunkBytes {
			if !c.rows.Next() {
				chunk.Last = true
				break
			}
			r := c.rows.Row()
			chunk.Rows = append(chunk.Rows, &storepb.Row{Key: r.Key, Stamp: uint64(r.Stamp), Value: r.Value})
			size += len(r.Key) + len(r.Value)
		}
		if err := c.rows.Err(); err != nil {
			if !c.pins.Extend(c.pos) {
				return errs.ErrExportGone // a purge may have caused the error
			}
			return c.state.Rows.Report(err)
		}
		c.crc = Sum(c.crc, chunk)
		chunk.Crc = c.crc
		if err := c.wait(c.stream.Context(), size); err != nil {
			return err
		}
		// Rows that were read while nothing was pinned may lack some.
		if !c.pins.Extend(c.pos) {
			return errs.ErrExportGone
		}
		c.bytes.Add(float64(size)) // first: who has the last chunk may ask how many there were
		if err := c.stream.Send(chunk); err != nil || chunk.Last {
			return err
		}
	}
}

// wait holds the exports of this store to their limit.
func (c *copying) wait(ctx context.Context, size int) error {
	for size > 0 {
		n := min(size, mvcc.ChunkBytes)
		if err := c.limit.WaitN(ctx, n); err != nil {
			return err
		}
		size -= n
	}
	return nil
}

// Sum continues the checksum of an export with a chunk: its rows, the state that they
// are of, and whether they end it.
func Sum(crc uint32, c *storepb.ExportChunk) uint32 {
	table := crc32.MakeTable(crc32.Castagnoli)
	var head [40]byte
	for i, v := range []uint64{c.At.GetEpoch(), c.At.GetIndex(), c.At.GetTerm(), c.Stamp} {
		binary.BigEndian.PutUint64(head[8*i:], v)
	}
	if c.Last {
		head[32] = 1
	}
	crc = crc32.Update(crc, table, head[:])
	for _, r := range c.Rows {
		binary.BigEndian.PutUint64(head[:], r.Stamp)
		binary.BigEndian.PutUint32(head[8:], uint32(len(r.Key)))
		binary.BigEndian.PutUint32(head[12:], uint32(len(r.Value)))
		crc = crc32.Update(crc, table, head[:16])
		crc = crc32.Update(crc, table, r.Key)
		crc = crc32.Update(crc, table, r.Value)
	}
	return crc
}
