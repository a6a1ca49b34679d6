package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	backupValueBytes = 256
	// backupPollInterval is the time between two readings of the backup's revision. The reported lag
	// exceeds the true lag by at most this interval.
	backupPollInterval   = 100 * time.Millisecond
	backupCatchUpTimeout = 2 * time.Minute
	backupLoadClients    = 1000
	restorePollInterval  = 10 * time.Millisecond

	backupProcess  = "backup"
	restoreProcess = "restore"
)

// backupTrial is a source cluster and its backup.
type backupTrial struct {
	*fixture
	cfg     backupConfig
	program string // quartet
	target  string // the backup's directory
	metrics string // the address of the backup's metrics
	base    int64  // the revision of the only base snapshot
	puts    atomic.Int64
}

// startBackupTrial returns when the backup has stored a base snapshot of the empty cluster.
func startBackupTrial(ctx context.Context, cfg backupConfig, f *fixture) (_ *backupTrial, err error) {
	t := &backupTrial{fixture: f, cfg: cfg}
	if t.program, err = t.bins.Of(ctx, harness.Compact); err != nil {
		return nil, err
	}
	port, err := ports.Free(1)
	if err != nil {
		return nil, err
	}
	t.target, t.metrics = filepath.Join(t.cluster.Dir(), "backups"), ports.Loopback(port)
	// A second base would shorten the history that the restore applies.
	err = t.cluster.AddProgram(backupProcess, t.program, "backup", "run", "--endpoints", strings.Join(t.cluster.Endpoints(), ","),
		"--to", t.target, "--metrics-listen", t.metrics, "--base-interval=1000h", fmt.Sprint("--base-bytes=", int64(1)<<50))
	if err != nil {
		return nil, err
	}
	t.base, err = t.catchUp(ctx)
	return t, err
}

func (t *backupTrial) runs(process string) bool {
	return slices.ContainsFunc(t.cluster.Processes(), func(p harness.Process) bool { return p.Name == process })
}

func (t *backupTrial) put(ctx context.Context) (revision int64, err error) {
	resp, err := t.client.Put(ctx, podKey(int(t.puts.Add(1))%t.cfg.keys), randomValue(backupValueBytes))
	if err != nil {
		return 0, err
	}
	return resp.Header.Revision, nil
}

// storedRevision returns the newest revision that the backup's target holds.
func (t *backupTrial) storedRevision(ctx context.Context) (int64, error) {
	metrics, err := httpGet(ctx, "http://"+t.metrics+"/metrics")
	if err != nil {
		return 0, err
	}
	for line := range strings.SplitSeq(string(metrics), "\n") {
		if value, ok := strings.CutPrefix(line, "quartet_backup_revision "); ok {
			revision, err := strconv.ParseFloat(value, 64)
			return int64(revision), err
		}
	}
	return 0, errors.New("the backup does not export quartet_backup_revision")
}

// catchUp starts the backup if necessary, and waits until the target holds the source's revision.
func (t *backupTrial) catchUp(ctx context.Context) (revision int64, err error) {
	if !t.runs(backupProcess) {
		if err := t.cluster.Restart(backupProcess); err != nil {
			return 0, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, backupCatchUpTimeout)
	defer cancel()
	resp, err := t.client.Get(ctx, "revision")
	if err != nil {
		return 0, err
	}
	for t.runs(backupProcess) && clock.Sleep(ctx, backupPollInterval) == nil {
		if stored, err := t.storedRevision(ctx); err == nil && stored >= resp.Header.Revision {
			return stored, nil
		}
	}
	return 0, fmt.Errorf("the backup did not reach revision %d:\n%s", resp.Header.Revision, t.cluster.LogTails(5))
}

// measurePeriod sends puts for one period. With the backup, it also returns the longest lag.
func (t *backupTrial) measurePeriod(ctx context.Context, withBackup bool) (_ Spread, lag time.Duration, err error) {
	var stored int64
	if withBackup {
		stored, err = t.catchUp(ctx)
	} else if t.runs(backupProcess) {
		err = t.cluster.Terminate(ctx, backupProcess)
	}
	if err != nil {
		return Spread{}, 0, err
	}
	var acknowledged sync.Map // the time of each revision
	began := time.Now()
	sending, stop := context.WithTimeout(ctx, t.cfg.period)
	defer stop()
	puts := t.startPulse(sending, t.cfg.rate, func(ctx context.Context, _ int) error {
		revision, err := t.put(ctx)
		acknowledged.Store(revision, time.Now())
		return err
	})
	for withBackup && err == nil && clock.Sleep(sending, backupPollInterval) == nil {
		// The revision after the previous reading may have been missing until this reading.
		oldestMissing := stored + 1
		stored, err = t.storedRevision(ctx)
		if at, ok := acknowledged.Load(oldestMissing); ok {
			lag = max(lag, time.Since(at.(time.Time)))
		}
	}
	t.tasks.Wait()
	spread := puts.spreads(began, time.Now())[during]
	if spread.Failed > 0 {
		err = errors.Join(err, fmt.Errorf("%d puts failed", spread.Failed))
	}
	return spread, lag, errors.Join(err, ctx.Err())
}

// growHistory writes until the backup holds the configured number of revisions. It returns the last revision.
func (t *backupTrial) growHistory(ctx context.Context) (int64, error) {
	revision, err := t.catchUp(ctx)
	if err != nil {
		return 0, err
	}
	missing := max(0, t.cfg.revisions-int(revision-t.base))
	err = bench.Times(ctx, missing, backupLoadClients, func(ctx context.Context, n int) error {
		if n%backupLoadClients == 0 {
			t.cfg.Progress.Report("revisions", int64(n), int64(missing))
		}
		_, err := t.put(ctx)
		return err
	})
	if err != nil {
		return 0, err
	}
	return t.catchUp(ctx)
}

// measureRestore stops the source and restores the backup. A member must then start on the result at revision last.
func (t *backupTrial) measureRestore(ctx context.Context, last int64) (took time.Duration, peakBytes int64, err error) {
	if err := errors.Join(t.cluster.Terminate(ctx, backupProcess), t.cluster.Halt(ctx)); err != nil {
		return 0, 0, err
	}
	dir := filepath.Join(t.cluster.Dir(), "restored")
	began := time.Now()
	err = t.cluster.AddProgram(restoreProcess, t.program, "backup", "restore", "--from", t.target,
		"--data-dir", filepath.Join(dir, "data", "m1"), "--engine", t.cfg.Engine, "--bump-revision=0")
	for ; err == nil && t.runs(restoreProcess); err = clock.Sleep(ctx, restorePollInterval) {
		if all, err := t.cluster.Footprints(); err == nil { // the reading fails if the process has just exited
			peakBytes = max(peakBytes, all[restoreProcess].AnonBytes)
		}
	}
	if took = time.Since(began); err != nil {
		return 0, 0, err
	}
	member := harness.Options{Kind: harness.Compact, Members: 1, Binaries: t.bins, Engine: t.cfg.Engine, Dir: dir}
	revision, err := job[int64]{options: member, measure: currentRevision}.run(ctx, t.log)
	if err == nil && revision != last {
		err = fmt.Errorf("the restored member has revision %d, want %d", revision, last)
	}
	if err != nil {
		return 0, 0, fmt.Errorf("%w\nthe output of the restore:\n%s", err, t.cluster.Log(restoreProcess))
	}
	return took, peakBytes, nil
}

func currentRevision(ctx context.Context, f *fixture) (int64, error) {
	resp, err := f.client.Get(ctx, "revision")
	if err != nil {
		return 0, err
	}
	return resp.Header.Revision, nil
}
