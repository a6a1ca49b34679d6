package read

import (
	"context"
	"errors"
	"log/slog"
	"runtime"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// Limits of reading.
const (
	// SmallBytesMax bounds the answer to one small read.
	SmallBytesMax = 256 << 10
	// smallKeysMax limits the keys that a small read sorts, filters, compares or counts.
	smallKeysMax = 30_000
	// shortKeysMax is the number of such keys above which a small read is long. A long read takes milliseconds and
	// megabytes, so it needs one of the slots in Server.long.
	shortKeysMax = 4096
	// wholeBytesMax limits the response to a transaction, and the list of a lease's keys.
	wholeBytesMax = 256 << 20
	// resultsBytesMax bounds one message of answers; one answer may exceed it.
	resultsBytesMax = 1 << 20
	// waitingMax limits the batches of one stream that wait for a position or for a worker.
	waitingMax = 128
	// A stream has one worker for each workerBudgetBytes of the store's memory budget, because a worker can hold several
	// large values. It has at least workersMin, because workers also wait for the disk, and at most workersMax.
	workerBudgetBytes      = 16 << 20
	workersMin, workersMax = 8, 256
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
	// OverQuota returns the member's ID if the data exceeds the quota, and otherwise 0. It may be nil.
	OverQuota func() uint64

	state   *mvcc.State
	log     *slog.Logger
	metrics Metrics
	// scans admits scanning to half of the cores.
	scans chan struct{}
	// whole admits the reads that hold their whole result; see holding.
	whole *semaphore.Weighted
	// long admits one long read for each core.
	long chan struct{}
	// workersMax limits the workers of each Read stream.
	workersMax int
	// tokens are kept for the gateways; see evaluateTokens.
	tokens     auth.Expiries
	tokenClock auth.Clock
}

// NewServer returns a Server for a store with a memory budget in bytes.
func NewServer(state *mvcc.State, budget int64, log *slog.Logger, m Metrics) *Server {
	cores := runtime.GOMAXPROCS(0)
	return &Server{
		state: state, log: log, metrics: m,
		scans:      make(chan struct{}, max(1, cores/2)),
		whole:      semaphore.NewWeighted(wholeMax),
		long:       make(chan struct{}, cores),
		workersMax: int(min(max(budget/workerBudgetBytes, workersMin), workersMax)),
	}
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

// asStatus converts the error of a read to a gRPC status. It reports an unexpected error to the row store.
func (s *Server) asStatus(err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, errLarge) {
		return errs.ErrAnswerTooLarge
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
