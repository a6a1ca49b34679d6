package read

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"runtime"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/auth"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/services/receive"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// Limits of reading.
const (
	// SmallBytesMax bounds the answer to one small read.
	SmallBytesMax = 256 << 10
	// smallKeysMax bounds the keys that it sorts, filters, compares or counts. Others wait behind
	// it, and a gateway leaves a store that takes long.
	smallKeysMax = 30_000
	// wholeBytesMax bounds a large answer that is not a range's, and so is put together in
	// memory; wholeMax is how many of them are at a time.
	wholeBytesMax = 256 << 20
	wholeMax      = 2
	// resultsBytesMax bounds one message of answers; one answer may exceed it.
	resultsBytesMax = 1 << 20
	// waitingMax bounds the batches of one stream that wait for a position or for the disk.
	waitingMax = 128
	// ChunkBytesDefault is a chunk of Scan and History, if the caller does not
	// say: 1 MiB, less some room for the last key.
	// chunkBytesMax is the most that is taken from a caller.
	ChunkBytesDefault = 960 << 10
	chunkBytesMax     = 8 << 20
)

// Metrics of a Server.
type Metrics struct {
	Reads, Scans, Histories prometheus.Counter
	Ranges, Txns            prometheus.Counter
	Waiting                 prometheus.Gauge
}

// Server answers reads from a State.
type Server struct {
	state   *mvcc.State
	log     *slog.Logger
	metrics Metrics
	// scans admits scanning to half of the cores.
	scans chan struct{}
	whole chan struct{}
	// tokens are kept for the gateways; see evaluateTokens.
	tokens     auth.Expiries
	tokenClock auth.Clock
}

// NewServer returns a Server.
func NewServer(state *mvcc.State, log *slog.Logger, m Metrics) *Server {
	return &Server{state: state, log: log, metrics: m, scans: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)), whole: make(chan struct{}, wholeMax)}
}

// Read serves one Read stream. Once ctx has ended, the next batch ends the stream.
func (s *Server) Read(ctx context.Context, g grpc.BidiStreamingServer[storepb.ReadBatch, storepb.ReadResults]) error {
	ctx, cancel := context.WithCancel(ctx)
	var waiting sync.WaitGroup
	defer waiting.Wait()
	defer cancel()
	a := answerer{server: s, ctx: ctx, stream: g}
	slots := make(chan struct{}, waitingMax)
	// Within one process the function below runs on the client's goroutine. The client must stay free to
	// give up or to ask another store, so the function must not wait for the disk.
	_, inMemory := g.Context().(receive.Direct)
	err := receive.Each(g, func(batch *storepb.ReadBatch) (err error) {
		if err := ctx.Err(); err != nil {
			return err
		}
		reads := batch.Reads
		if s.state.Reached(minPosition(batch), batch.MinRevision) {
			if reads, err = a.answer(reads, inMemory); err != nil || len(reads) == 0 {
				return err
			}
		}
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
		waiting.Go(func() {
			defer func() { <-slots }()
			if a.waitAndAnswer(batch, reads) != nil {
				cancel()
			}
		})
		return nil
	})
	if errors.Is(err, io.EOF) {
		waiting.Wait()
		return nil
	}
	return err
}

// positioned is a request that names the log position which the store must have applied.
type positioned interface {
	GetEpoch() uint64
	GetMinIndex() uint64
	GetMinTerm() uint64
	GetMinLeadership() uint64
}

func minPosition(r positioned) logid.ID {
	return logid.ID{Epoch: logid.Epoch(r.GetEpoch()), Index: logid.Index(r.GetMinIndex()), Term: logid.Term(r.GetMinTerm()), Leadership: r.GetMinLeadership()}
}

// answerer answers batches of one stream.
type answerer struct {
	server *Server
	ctx    context.Context
	stream grpc.BidiStreamingServer[storepb.ReadBatch, storepb.ReadResults]
	mu     sync.Mutex // one sender at a time
}

// waitAndAnswer waits for the position of a batch, and then evaluates the remaining reads of that batch.
func (a *answerer) waitAndAnswer(batch *storepb.ReadBatch, reads []*storepb.ReadRequest) error {
	s := a.server
	s.metrics.Waiting.Inc()
	_, err := s.state.Wait(a.ctx, minPosition(batch), batch.MinRevision)
	s.metrics.Waiting.Dec()
	if err != nil && a.ctx.Err() == nil {
		return a.refuse(reads, err)
	}
	if err != nil {
		return err
	}
	_, err = a.answer(reads, false)
	return err
}

// answer evaluates reads and sends their results. If inMemory is set, answer stops at the first read that
// needs the row store, and returns the reads from there on.
func (a *answerer) answer(reads []*storepb.ReadRequest, inMemory bool) (rest []*storepb.ReadRequest, err error) {
	s := a.server
	rows := make([]storepb.ReadResult, len(reads))
	results := make([]*storepb.ReadResult, 0, len(reads))
	size := 0
	for i, r := range reads {
		result := &rows[i]
		result.Id = r.Id
		if !s.evaluate(a.ctx, r, result, inMemory) {
			rest = reads[i:]
			break
		}
		results = append(results, result)
		if size += len(result.Body); size > resultsBytesMax {
			if err := a.send(results); err != nil {
				return nil, err
			}
			results, size = nil, 0
		}
	}
	s.metrics.Reads.Add(float64(len(reads) - len(rest)))
	return rest, a.send(results)
}

func (a *answerer) refuse(reads []*storepb.ReadRequest, err error) error {
	results := make([]*storepb.ReadResult, len(reads))
	for i, r := range reads {
		results[i] = &storepb.ReadResult{Id: r.Id, Error: errs.Text(err)}
	}
	return a.send(results)
}

func (a *answerer) send(results []*storepb.ReadResult) error {
	if len(results) == 0 {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.stream.Send(&storepb.ReadResults{Results: results, RaftTerm: uint64(a.server.state.View().Term)})
}

// asStatus makes a status of an error of the row store; others are one already.
func (s *Server) asStatus(err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, engine.ErrClosed) {
		return errs.ErrStopped
	}
	if errors.Is(err, rowstore.ErrIndex) {
		return errs.ErrNotReady // the store rebuilds its index
	}
	if _, ok := status.FromError(err); ok || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	s.log.Error("reading the stored rows failed", "err", err)
	return status.Errorf(codes.Internal, "stored: %v", s.state.Rows.Report(err))
}
