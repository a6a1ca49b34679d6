package bench

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/harness"
	"github.com/quartet-kv/quartet/deploy/ports"
	"github.com/quartet-kv/quartet/services/clock"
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
	cfg     backupConfig
	bins    *harness.Binaries
	program string // quartet
	cluster *harness.Cluster
	client  *clientv3.Client
	target  string // the backup's directory
	metrics string // the address of the backup's metrics
	base    int64  // the revision of the only base snapshot
	puts    atomic.Int64
}

// startBackupTrial returns when the backup has stored a base snapshot of the empty cluster.
func startBackupTrial(ctx context.Context, cfg backupConfig, opts harness.Options) (_ *backupTrial, err error) {
	t := &backupTrial{cfg: cfg, bins: opts.Binaries}
	if t.program, err = t.bins.Of(ctx, harness.Compact); err != nil {
		return nil, err
	}
	if t.cluster, err = harness.Start(ctx, opts); err != nil {
		return nil, err
	}
	if t.client, err = t.cluster.Client(); err != nil {
		return nil, errors.Join(err, t.cluster.Close())
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, t.close())
		}
	}()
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

func (t *backupTrial) close() error { return errors.Join(t.client.Close(), t.cluster.Close()) }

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
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+t.metrics+"/metrics", nil)
	if err != nil {
		return 0, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		if value, ok := strings.CutPrefix(lines.Text(), "quartet_backup_revision "); ok {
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
	puts := newPulse(t.cfg.rate, func(ctx context.Context, _ int) error {
		revision, err := t.put(ctx)
		acknowledged.Store(revision, time.Now())
		return err
	})
	began := time.Now()
	sending, stop := context.WithTimeout(ctx, t.cfg.period)
	defer stop()
	var sender sync.WaitGroup
	sender.Go(func() { puts.run(sending) })
	for withBackup && err == nil && clock.Sleep(sending, backupPollInterval) == nil {
		// The revision after the previous reading may have been missing until this reading.
		oldestMissing := stored + 1
		stored, err = t.storedRevision(ctx)
		if at, ok := acknowledged.Load(oldestMissing); ok {
			lag = max(lag, time.Since(at.(time.Time)))
		}
	}
	sender.Wait()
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
	err = times(ctx, missing, backupLoadClients, func(ctx context.Context, n int) error {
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
	if err := t.checkRestored(ctx, dir, last); err != nil {
		return 0, 0, fmt.Errorf("%w\nthe output of the restore:\n%s", err, t.cluster.Log(restoreProcess))
	}
	return took, peakBytes, nil
}

func (t *backupTrial) checkRestored(ctx context.Context, dir string, want int64) error {
	member, err := harness.Start(ctx, harness.Options{Kind: harness.Compact, Members: 1, Binaries: t.bins, Engine: t.cfg.Engine, Dir: dir})
	if err != nil {
		return err
	}
	defer member.Close()
	client, err := member.Client()
	if err != nil {
		return err
	}
	defer client.Close()
	resp, err := client.Get(ctx, "revision")
	if err == nil && resp.Header.Revision != want {
		err = fmt.Errorf("the restored member has revision %d, want %d", resp.Header.Revision, want)
	}
	return err
}
