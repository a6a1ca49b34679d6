package kv

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/admission"
	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/request"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
)

// The limits of admission. See admission.Limits for shared, reserved and light.
const (
	// smallWriteBytes is the size up to which a write needs no admission.
	smallWriteBytes = 1 << 10
	// writeBytesShared covers the four payloads of 1 MiB that the session keeps in flight, and the two that it batches
	// behind them. A smaller limit would slow bulk loads where a commit takes long.
	writeBytesShared, writeBytesReserved, writeBytesLight = 6 << 20, 1 << 20, 128 << 10
	// A range that is not a scan returns at most 256 KiB from a store, or 1 MiB from the cache.
	rangesShared, rangesReserved, rangesLight = 32, 256, 4
	// A scan holds its whole response in memory.
	scansShared, scansReserved, scansLight = 4, 12, 1
	// streamsPerConnection limits the open RangeStreams, because a store scans ahead for each of them.
	streamsPerConnection = 8

	// callBytes estimates the memory of a waiting call without its message.
	callBytes = 16 << 10
	// opBytes estimates the memory of a decoded operation without its key and value.
	opBytes = 256
	// readDelayMax limits each wait of a scan for admission, and of a read for its client to take earlier responses.
	readDelayMax = 5 * time.Minute
)

// queues admit the requests that can be expensive.
type queues struct{ writes, ranges, scans, streams *admission.Queue }

func newQueues(waitingBytesMax int64) queues {
	queue := func(shared, reserved, light int64) *admission.Queue {
		return admission.New(admission.Limits{Shared: shared, Reserved: reserved, Light: light, WaitingBytesMax: waitingBytesMax})
	}
	return queues{
		writes:  queue(writeBytesShared, writeBytesReserved, writeBytesLight),
		ranges:  queue(rangesShared, rangesReserved, rangesLight),
		scans:   queue(scansShared, scansReserved, scansLight),
		streams: queue(0, math.MaxInt64, streamsPerConnection),
	}
}

// admit waits at most limit for the request's turn in q. The caller must release the Ticket.
func (s *Server) admit(ctx context.Context, q *admission.Queue, cost int, limit time.Duration) (*admission.Ticket, error) {
	record := request.Of(ctx)
	held := callBytes + 2*record.RequestBytes // encoded and decoded
	for range record.Ops {
		held += opBytes
	}
	ticket, err := q.Enter(admission.Client{User: record.User(), Connection: record.Client}, int64(cost), int64(held))
	if err != nil || !ticket.Queued() {
		return ticket, err
	}
	if err := s.delay(ctx, limit, ticket.Wait); err != nil {
		ticket.Release()
		return nil, err
	}
	return ticket, nil
}

// delay runs wait with a context that also ends after limit or when the gateway stops, and records the duration.
func (s *Server) delay(ctx context.Context, limit time.Duration, wait func(context.Context) error) error {
	record := request.Of(ctx)
	record.Lap(request.Serve)
	defer record.Lap(request.Queue)
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return s.Edge.UntilStop(ctx, wait)
}

// errNoRoom ends a scan before it starts, because its connection has too many unread responses.
var errNoRoom = errors.New("too many unread responses")

// respond runs read and counts its response as unread. If the connection has no room, respond drops the response,
// waits for the client without holding a Ticket, and runs read again. held is the memory that read keeps meanwhile.
func (s *Server) respond(ctx context.Context, held int, read func(delayed bool) (*codec.Response, error)) (*codec.Response, error) {
	r, err := read(false)
	if err == nil && s.unsent.Reserve(ctx, r) || err != nil && !errors.Is(err, errNoRoom) {
		return r, err
	}
	var reserve func(*codec.Response)
	err = s.delay(ctx, readDelayMax, func(limited context.Context) (err error) {
		reserve, err = s.unsent.Wait(ctx, limited, int64(callBytes+held))
		return err
	})
	if err != nil {
		return nil, rpc.ReadError(ctx, err)
	}
	r, err = read(true)
	reserve(r)
	return r, err
}
