package backup

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// targetSilenceMax is how long after its last successful write the target is assumed to be reachable.
const targetSilenceMax = 2 * heartbeatInterval

// status is the progress that the writer's goroutines share with the heartbeat and the metrics.
type status struct {
	chainsStarted, errors prometheus.Counter

	mu             sync.Mutex
	head           head
	sourceRevision int64
	started        time.Time
	// complete is the last moment at which the target was known to hold everything.
	complete time.Time
	written  time.Time // the last successful write to the target
}

func newStatus(registry prometheus.Registerer) *status {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	s := &status{
		started:       time.Now(),
		chainsStarted: counter("quartet_backup_chains_started_total", "Chains that this backup process has started."),
		errors:        counter("quartet_backup_errors_total", "Failed operations of the backup on the source or the target."),
	}
	gauge := func(name, help string, value func() float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 {
			s.mu.Lock()
			defer s.mu.Unlock()
			return value()
		})
	}
	registry.MustRegister(s.chainsStarted, s.errors,
		gauge("quartet_backup_lag_seconds", "Age of the last moment at which the target was known to hold every revision.",
			func() float64 { return s.lagLocked().Seconds() }),
		gauge("quartet_backup_lag_revisions", "Revisions that the source is known to have and the target lacks.",
			func() float64 { return float64(max(0, s.sourceRevision-s.head.Revision)) }),
		gauge("quartet_backup_revision", "Newest revision in the target.",
			func() float64 { return float64(s.head.Revision) }))
	return s
}

func (s *status) lagLocked() time.Duration {
	if s.complete.IsZero() {
		return time.Since(s.started)
	}
	return max(0, time.Since(s.complete))
}

func (s *status) currentHead() head {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.head
}

// advance records an upload, or a moment at which there was nothing to upload.
func (s *status) advance(h head, complete time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h.Chain != s.head.Chain || h.Revision > s.head.Revision {
		s.written = time.Now()
	}
	// The head stays while the writer fetches revisions again whose files are lost.
	if h.Chain != s.head.Chain || h.Revision >= s.head.Revision {
		s.head = h
	}
	// A time in the future comes from an earlier writer's clock, and would hide an outage until that time.
	if time.Since(s.written) < targetSilenceMax && !complete.After(time.Now()) {
		s.complete = later(s.complete, complete)
	}
}

func (s *status) sawSource(revision int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sourceRevision = revision
}

func (s *status) wroteTarget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.written = time.Now()
}
