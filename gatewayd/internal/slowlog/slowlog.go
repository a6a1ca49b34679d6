// Package slowlog logs slow requests with etcd's two messages. It never logs a value or a password.
package slowlog

import (
	"context"
	"log/slog"
	"path"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"golang.org/x/time/rate"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/request"
	"github.com/quartet-kv/quartet/services/lib/keytext"
)

const (
	recordsPerSecond = 1
	recordsBurst     = 10
	// textBytesMax limits each key, user name and error in a record.
	textBytesMax = 256
)

// Thresholds are the durations above which a request is slow. 0 disables a threshold.
type Thresholds struct {
	// Apply is for the time that the cluster has worked on a key-value or lease request.
	Apply time.Duration
	// Unary is for the whole duration of any request.
	Unary time.Duration
}

// Log is safe for concurrent use.
type Log struct {
	thresholds Thresholds
	log        *slog.Logger
	slow       prometheus.Counter
	limit      *rate.Limiter
	suppressed atomic.Int64 // since the last record
}

// New returns a Log that writes warnings to log.
func New(t Thresholds, log *slog.Logger, metrics prometheus.Registerer) *Log {
	return &Log{
		thresholds: t, log: log, limit: rate.NewLimiter(recordsPerSecond, recordsBurst),
		slow: promauto.With(metrics).NewCounter(prometheus.CounterOpts{
			Name: "quartet_gatewayd_slow_requests_total",
			Help: "Requests above --warning-apply-duration or --warning-unary-request-duration, including those that were not logged.",
		}),
	}
}

// Observe implements request.Observer.
func (l *Log) Observe(r *request.Record) {
	message, threshold := l.classify(r)
	if message == "" {
		return
	}
	if l.slow.Inc(); !l.limit.Allow() {
		l.suppressed.Add(1)
		return
	}
	attrs := append([]slog.Attr{duration("took", r.Took()), duration("expected-duration", threshold)}, describe(r)...)
	if n := l.suppressed.Swap(0); n > 0 {
		attrs = append(attrs, slog.Int64("suppressed", n))
	}
	l.log.LogAttrs(context.Background(), slog.LevelWarn, message, attrs...)
}

// classify returns the message for a slow request, and otherwise "".
func (l *Log) classify(r *request.Record) (message string, threshold time.Duration) {
	t := l.thresholds
	if t.Apply > 0 && r.Spent(request.ReadIndex)+r.Spent(request.Commit)+r.Spent(request.Serve) > t.Apply {
		if service := path.Dir(r.Method); service == "/etcdserverpb.KV" || service == "/etcdserverpb.Lease" {
			return "apply request took too long", t.Apply
		}
	}
	// Lock and Campaign wait for other clients by design.
	if t.Unary > 0 && r.Took() > t.Unary && r.Method != "/v3lockpb.Lock/Lock" && r.Method != "/v3electionpb.Election/Campaign" {
		return "request stats", t.Unary
	}
	return "", 0
}

// describe names the caller, the first operation, the sizes and the phases of a request.
func describe(r *request.Record) []slog.Attr {
	attrs := []slog.Attr{slog.String("method", r.Method), slog.String("remote", r.Client)}
	text := func(key string, value []byte) {
		if len(value) > 0 {
			attrs = append(attrs, slog.String(key, keytext.Shorten(value, textBytesMax)))
		}
	}
	text("user", []byte(r.User()))
	ops := 0
	for op := range r.Ops {
		if ops++; ops == 1 {
			text("key", op.Key)
			text("range_end", op.RangeEnd)
		}
	}
	if ops > 1 {
		attrs = append(attrs, slog.Int("operations", ops))
	}
	if get, ok := r.Request.(*pb.RangeRequest); ok && len(get.RangeEnd) > 0 {
		attrs = append(attrs, slog.Int64("limit", get.Limit))
	}
	attrs = append(attrs, slog.Int("request_bytes", r.RequestBytes), slog.Int("response_bytes", r.ResponseBytes))
	for phase := range request.Phase(request.Phases) {
		if spent := r.Spent(phase); spent > 0 {
			attrs = append(attrs, duration(phase.String(), spent))
		}
	}
	text("err", []byte(status.Convert(r.Err).Message()))
	return attrs
}

// duration is text in every log format, as in etcd.
func duration(key string, d time.Duration) slog.Attr {
	return slog.String(key, d.Round(time.Microsecond).String())
}
