package daemon

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Limits of a server's log.
const (
	// logWaitMax is how long a goroutine waits for its record to be written. It may hold the Raft lock.
	logWaitMax = 20 * time.Millisecond
	// logQueueBytesMax bounds the records that wait for a stalled output. Further records are dropped.
	logQueueBytesMax = 1 << 20
	// logFlushMax is how long a process that exits waits for these records.
	logFlushMax = 5 * time.Second
)

// droppedLogRecords counts the records that all queues of the process have dropped.
var droppedLogRecords atomic.Uint64

func newLogMetric() prometheus.Collector {
	return prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "quartet_log_records_dropped_total", Help: "Log records that were dropped because the log output was stalled.",
	}, func() float64 { return float64(droppedLogRecords.Load()) })
}

// NewQueued is like New, but a stalled output, such as a full pipe or a file on a hung disk, does not stop
// the goroutines that log. Call flush before the process exits. It waits a few seconds for the queued
// records, and reports whether out is idle.
func (f *LogFlags) NewQueued(ctx context.Context, out io.Writer, readLevel func() (string, error)) (log *slog.Logger, flush func() bool) {
	q := &logQueue{out: out, reportDrops: func(count int) {
		log.Error("the log output was stalled, and records were dropped", "count", count)
	}}
	log = f.New(ctx, q, readLevel)
	return log, q.flush
}

// logQueue is a writer whose calls take at most logWaitMax.
//
// Write normally returns after out has received the record, so a panic or a kill right afterwards loses
// nothing. If out takes longer, the queue is stalled, and Write does not wait until the queue is empty again.
// A goroutine runs only while the queue holds records.
type logQueue struct {
	out         io.Writer
	reportDrops func(count int) // may call Write

	mu      sync.Mutex
	records [][]byte
	bytes   int           // of records, and of the record that is being written
	idle    chan struct{} // closed when the queue becomes empty; nil while it is empty
	stalled bool
	dropped int // since the last report
}

// Write queues or drops one record. It returns no error, because a logger could not report it.
func (q *logQueue) Write(record []byte) (int, error) {
	if idle := q.push(record); idle != nil && !closedWithin(idle, logWaitMax) {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.stalled = q.idle == idle
	}
	return len(record), nil
}

// push returns the channel to wait for, or nil if the caller must not wait.
func (q *logQueue) push(record []byte) chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.bytes >= logQueueBytesMax {
		q.dropped++
		droppedLogRecords.Add(1)
		return nil
	}
	q.records, q.bytes = append(q.records, bytes.Clone(record)), q.bytes+len(record)
	if q.idle == nil {
		q.idle = make(chan struct{})
		go q.drain()
	}
	if q.stalled {
		return nil
	}
	return q.idle
}

// drain writes records until the queue is empty. Each record has its own write, which the journal needs.
func (q *logQueue) drain() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.records) > 0 {
		record := q.records[0]
		q.records = q.records[1:]
		q.mu.Unlock()
		_, _ = q.out.Write(record) // there is no other place for the error
		q.mu.Lock()
		q.bytes -= len(record)
		if count := q.dropped; count > 0 && q.bytes < logQueueBytesMax/2 {
			q.dropped, q.stalled = 0, true // the report must not wait for this goroutine
			q.mu.Unlock()
			q.reportDrops(count)
			q.mu.Lock()
		}
	}
	close(q.idle)
	q.records, q.idle, q.stalled = nil, nil, false
}

func (q *logQueue) flush() bool {
	q.mu.Lock()
	idle := q.idle
	q.mu.Unlock()
	return idle == nil || closedWithin(idle, logFlushMax)
}

func closedWithin(c chan struct{}, limit time.Duration) bool {
	select {
	case <-c:
		return true
	case <-time.After(limit):
		return false
	}
}
