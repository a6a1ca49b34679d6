package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quartet-kv/quartet/deploy/internal/follow"
	"github.com/quartet-kv/quartet/deploy/internal/objects"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/services/lib/progress"
)

const (
	// stopTimeout bounds the uploads that follow a request to stop.
	stopTimeout = 8 * time.Second
	// drainTimeout is the part of stopTimeout in which the writer reads the source's last revisions, users and roles.
	// The source must first respond within reachTimeout.
	drainTimeout = 5 * time.Second
	reachTimeout = 2 * time.Second
	// healthyLagMax is the lag, beyond the flush interval, up to which the backup is healthy.
	healthyLagMax = 30 * time.Second
)

// Source is the cluster that is backed up. *follow.Source implements it.
type Source interface {
	Snapshot(ctx context.Context, endpoint, path string, report progress.Func) (follow.Position, error)
	Stream(ctx context.Context, from follow.Position, known []int64, handle func(follow.Batch) error) error
	Revision(ctx context.Context) (int64, error)
	PasswordVersion(ctx context.Context) (version string, exact bool, err error)
	AuthSnapshot(ctx context.Context, temp string) ([]byte, error)
	HistoryID(ctx context.Context) uint64
	Leases(ctx context.Context, endpoint string) ([]int64, error)
}

// Config holds the options of "quartet backup run", whose help describes them.
type Config struct {
	FlushInterval, BaseInterval, Retention time.Duration
	BaseBytes                              int64
	TempDir, StatusFile                    string
	Recipients                             Recipients
}

// Writer keeps a target current with a source.
type Writer struct {
	config Config
	source Source
	target objects.Store
	log    *slog.Logger
	status *status
	pruner *pruner

	lock        *lock
	tempDir     string
	inexactAuth sync.Once
	targetDown  atomic.Bool // the last heartbeat failed
}

// NewWriter returns a Writer and registers its metrics.
func NewWriter(c Config, source Source, target objects.Store, log *slog.Logger, registry prometheus.Registerer) *Writer {
	w := &Writer{config: c, source: source, target: target, log: log, status: newStatus(registry)}
	w.pruner = newPruner(w)
	return w
}

// Health returns an error unless the target is current.
func (w *Writer) Health() error {
	w.status.mu.Lock()
	defer w.status.mu.Unlock()
	if w.status.complete.IsZero() {
		return errors.New("the backup has not yet caught up with the source")
	}
	if lag := w.status.lagLocked(); lag > w.config.FlushInterval+healthyLagMax {
		return fmt.Errorf("the backup is %v behind the source", lag.Round(time.Second))
	}
	return nil
}

// recordStatus writes two numbers to the status file: the Unix time at which the target was last complete, and the age in
// seconds up to which the backup is healthy. An empty file means that a backup is expected.
func (w *Writer) recordStatus() error {
	w.status.mu.Lock()
	complete := w.status.complete
	w.status.mu.Unlock()
	if complete.IsZero() || w.config.StatusFile == "" {
		return nil
	}
	return filesys.ReplaceFile(filesys.OS(), w.config.StatusFile, fmt.Appendf(nil, "%d %.0f\n", complete.Unix(), (w.config.FlushInterval+healthyLagMax).Seconds()))
}

// Run writes the backup until ctx ends, then uploads the buffered changes and releases the target. Once Run owns the
// target, it retries every failure, and ends early only with ErrOtherWriter or errUnencryptedWriter.
func (w *Writer) Run(ctx context.Context) error {
	lock, previous, err := w.acquire(ctx)
	if err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return err
	}
	w.lock = lock
	w.status.advance(previous.Head, previous.Head.Time)
	w.tempDir = w.tempDirOf(lock.state.Owner)
	defer os.RemoveAll(w.tempDir)
	if previous.Owner != "" {
		_ = os.RemoveAll(w.tempDirOf(previous.Owner)) // a killed process leaves its snapshot behind
	}

	// Uploads outlast ctx by stopTimeout. The loss of the lock ends both contexts at once.
	uploads, abort := context.WithCancelCause(context.WithoutCancel(ctx))
	defer abort(nil)
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	context.AfterFunc(uploads, stop)
	context.AfterFunc(ctx, func() {
		_ = clock.Sleep(uploads, stopTimeout)
		abort(fmt.Errorf("the target did not accept the last writes within %v", stopTimeout))
	})

	finished := make(chan struct{})
	var heartbeat, pruning sync.WaitGroup
	pruning.Go(func() { w.pruner.run(ctx) })
	heartbeat.Go(func() { abort(w.heartbeat(uploads, finished)) })
	err = w.writeChains(ctx, uploads, previous.Head)
	stop()
	pruning.Wait()
	close(finished)
	heartbeat.Wait()
	if cause := context.Cause(uploads); !errors.Is(cause, errReleased) {
		return cause
	}
	w.log.Info("backup stopped", "revision", w.status.currentHead().Revision)
	return err
}

func (w *Writer) tempDirOf(owner string) string {
	return filepath.Join(w.config.TempDir, "quartet-backup-"+filepath.Base(owner))
}

var errReleased = errors.New("the target is released")

// heartbeat renews the status file and the lock until finished is closed. It then releases the lock and returns errReleased.
func (w *Writer) heartbeat(ctx context.Context, finished <-chan struct{}) error {
	ticker := time.NewTicker(heartbeatInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-finished:
			if err := w.lock.release(ctx, w.status.currentHead()); err != nil {
				return fmt.Errorf("release the target: %w", err)
			}
			return errReleased
		case <-ticker.C:
		}
		err := w.recordStatus()
		if err != nil {
			w.failed(ctx, "writing the status file", err)
		}
		err = w.lock.renew(ctx, w.status.currentHead())
		w.targetDown.Store(err != nil)
		switch {
		case err == nil:
			w.status.wroteTarget()
		case errors.Is(err, ErrOtherWriter):
			return err
		default:
			w.failed(ctx, "renewing the ownership of the target", err)
		}
	}
}

// writeChains continues the newest chain, and begins a new chain whenever the source cannot continue the current one.
func (w *Writer) writeChains(ctx, uploads context.Context, previous head) error {
	var c *chainWriter
	var number int
	var refused bool
	// retryCostly fails only if its context has ended, which ends the loop below.
	_ = w.retryCostly(ctx, "reading the newest chain", func() (err error) {
		c, number, err = w.resume(ctx, previous)
		if refused = errors.Is(err, errUnencryptedWriter); refused {
			return nil
		}
		return err
	})
	if refused {
		return errUnencryptedWriter
	}
	// A source that ends every chain at once must not be asked for one snapshot after another.
	var pauses backoff
	var begun time.Time
	for ctx.Err() == nil {
		if c == nil {
			if time.Since(begun) > 2*time.Duration(pauses)+time.Minute {
				pauses = 0
			} else {
				_ = clock.Sleep(ctx, time.Until(begun.Add(time.Duration(pauses))))
				pauses.next()
			}
			number++
			_ = w.retryCostly(ctx, "taking the first base of a chain", func() (err error) {
				c, err = w.beginChain(ctx, number)
				return err
			})
			begun = time.Now()
			continue
		}
		if err := c.run(ctx, uploads); err != nil {
			return err
		}
		c = nil
	}
	return nil
}
