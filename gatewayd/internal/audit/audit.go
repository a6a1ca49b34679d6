// Package audit writes one line of JSON for each request that changes keys, leases, users, roles or members.
//
// A request waits until the operating system has its line, so a kill loses no line of an acknowledged request.
// Concurrent requests share one write. A failing output never fails a request: lines are then queued or dropped,
// and the log states their number when it recovers.
package audit

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"golang.org/x/time/rate"

	"github.com/quartet-kv/quartet/gatewayd/internal/request"
)

const (
	// waitMax is how long a request waits for its line. Later requests do not wait until a write has returned.
	waitMax = time.Second
	// queueBytesMax limits the lines that wait for a stalled output.
	queueBytesMax = 8 << 20
	// warningInterval is the minimum time between two errors in the server's log.
	warningInterval = 10 * time.Second
)

// Log is safe for concurrent use. A goroutine runs only while lines are queued.
type Log struct {
	gateway  string
	log      *slog.Logger
	lost     prometheus.Counter
	warnings rate.Sometimes
	file     file // owned by drain while it runs

	mu         sync.Mutex
	queue      []byte
	written    chan struct{} // closed when queue has been written
	idle       chan struct{} // closed when drain returns; nil unless it runs
	stalled    bool
	closed     bool
	unreported int // lost lines that the file does not mention yet
}

// Open opens or creates the file at path, which may be Stdout.
func Open(path, gateway string, log *slog.Logger, lost prometheus.Counter) (*Log, error) {
	l := &Log{gateway: gateway, log: log, lost: lost, warnings: rate.Sometimes{Interval: warningInterval}, file: file{path: path}}
	if err := l.file.open(); err != nil {
		return nil, err
	}
	return l, nil
}

// NewLostCounter registers the counter that Open takes.
func NewLostCounter(metrics prometheus.Registerer) prometheus.Counter {
	return promauto.With(metrics).NewCounter(prometheus.CounterOpts{
		Name: "quartet_gatewayd_audit_records_lost_total", Help: "Audit records that were lost because the output was full, stalled or failing.",
	})
}

// Observe implements request.Observer.
func (l *Log) Observe(r *request.Record) {
	e, ok := describe(r)
	if !ok {
		return
	}
	e.Gateway = l.gateway
	line, _ := json.Marshal(e) // an entry has no type that can fail
	written, queued := l.push(line)
	switch {
	case !queued:
		l.lose(1, fmt.Errorf("the output is closed, or %d MiB wait for it", queueBytesMax>>20))
	case written != nil && !closedInTime(written):
		l.mu.Lock()
		defer l.mu.Unlock()
		l.stalled = l.idle != nil
	}
}

// push returns the channel to wait for, or nil if the caller must not wait.
func (l *Log) push(line []byte) (written chan struct{}, queued bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed || len(l.queue) >= queueBytesMax {
		return nil, false
	}
	if len(l.queue) == 0 {
		l.written = make(chan struct{})
	}
	l.queue = append(append(l.queue, line...), '\n')
	if l.idle == nil {
		l.idle = make(chan struct{})
		go l.drain()
	}
	if l.stalled {
		return nil, true
	}
	return l.written, true
}

func (l *Log) drain() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.queue) > 0 {
		lines, written, unreported := l.queue, l.written, l.unreported
		l.queue = nil
		l.mu.Unlock()
		if n, err := l.file.write(lines); err != nil {
			l.lose(bytes.Count(lines[n:], newline), err)
		}
		reported := unreported > 0 && l.reportLoss(unreported)
		l.mu.Lock()
		if l.stalled = false; reported {
			l.unreported -= unreported
		}
		close(written)
	}
	if l.closed {
		l.file.close()
	}
	close(l.idle)
	l.idle = nil
}

func (l *Log) reportLoss(records int) bool {
	line, _ := json.Marshal(struct {
		Time    time.Time `json:"time"`
		Gateway string    `json:"gateway"`
		Lost    int       `json:"lost_records"`
	}{time.Now().UTC(), l.gateway, records})
	n, _ := l.file.write(append(line, '\n')) // the next write tries again
	return n >= len(line)
}

func (l *Log) lose(records int, err error) {
	l.lost.Add(float64(records))
	l.warnings.Do(func() { l.log.Error("writing the audit log failed; requests are still served", "err", err) })
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unreported += records
}

// Close waits up to waitMax for the queued lines.
func (l *Log) Close() {
	l.mu.Lock()
	idle := l.idle
	if l.closed = true; idle == nil {
		l.file.close()
	}
	l.mu.Unlock()
	if idle != nil && !closedInTime(idle) {
		l.log.Error("the audit log is stalled; its queued records may be lost")
	}
}

func closedInTime(c chan struct{}) bool {
	select {
	case <-c:
		return true
	case <-time.After(waitMax):
		return false
	}
}
