package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/follow"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	// maintainInterval is how often the writer checks whether a base is due.
	maintainInterval = 250 * time.Millisecond
	// baseCheckInterval is how often the writer checks that the target has the newest base.
	baseCheckInterval = 10 * time.Second
	// To bound the load on the source, no base follows another for basePauseFactor times the duration of its snapshot.
	basePauseFactor = 4
	// snapshotTimeout bounds the download of a snapshot, and catchUpTimeout the wait for the changes up to its revision.
	snapshotTimeout = time.Hour
	catchUpTimeout  = 10 * time.Minute
)

// snapshot is a base in the temporary directory that is not yet uploaded.
type snapshot struct {
	baseFile
	position follow.Position
	path     string
	took     time.Duration // the duration of the download
}

// baseDir holds a base until its upload.
func (w *Writer) baseDir() string { return filepath.Join(w.tempDir, "base") }

// beginChain uploads the first base of a new chain.
func (w *Writer) beginChain(ctx context.Context, number int) (*chainWriter, error) {
	defer os.RemoveAll(w.baseDir())
	start := time.Now()
	s, err := w.download(ctx)
	if err != nil {
		return nil, err
	}
	history := w.source.HistoryID(ctx)
	s.chain = newChainName(number, s.time, s.position.ClusterID)
	w.status.sawSource(s.revision)
	if err := s.pack(w.config.Recipients, ""); err != nil {
		return nil, err
	}
	if err := w.recordSuccessor(ctx, s, history); err != nil {
		return nil, err
	}
	putManifest := func(m manifest) error {
		return w.retry(ctx, "writing the manifest", func() error { return w.putManifest(ctx, s.chain, m) })
	}
	if err := putManifest(manifest{Unfinished: true, Head: head{History: history}}); err != nil {
		return nil, err
	}
	c := newChainWriter(w, []baseFile{s.baseFile}, s.position, head{Chain: s.chain, Revision: s.revision, Time: s.time, History: history})
	if err := c.uploadFirstBase(ctx, s); err != nil {
		return nil, err
	}
	if err := putManifest(manifest{Bases: baseNames(c.bases), Head: c.uploaded}); err != nil {
		return nil, err
	}
	clock.Wake(w.pruner.baseAdded)
	w.status.chainsStarted.Inc()
	w.status.advance(c.uploaded, start)
	w.log.Info("new chain started", "chain", s.chain, "revision", s.revision, "bytes", s.size)
	return c, nil
}

// uploadFirstBase also uploads the changes that follow the base, because the source may compact them before a slow
// upload ends.
func (c *chainWriter) uploadFirstBase(ctx context.Context, s *snapshot) error {
	c.unfinished = true
	defer func() { c.unfinished = false }()
	streaming, stopStream := context.WithCancel(ctx)
	defer stopStream()
	streamEnded, changesUploaded := make(chan struct{}), make(chan error, 1)
	go func() {
		c.stream(streaming)
		close(streamEnded)
	}()
	go func() { changesUploaded <- c.uploadChanges(ctx, streamEnded) }()
	err := c.uploadBase(ctx, s)
	stopStream()
	<-streamEnded
	return errors.Join(err, <-changesUploaded)
}

// download reads the version of the users and roles first, so that the snapshot is at least as new as that version.
// It repeats that cheap read while the source is down.
func (w *Writer) download(ctx context.Context) (*snapshot, error) {
	var auth string
	err := w.retry(ctx, "reaching the source for a base", func() (err error) {
		auth, err = w.authHash(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(w.baseDir(), 0o700); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, snapshotTimeout)
	defer cancel()
	path, start := filepath.Join(w.baseDir(), "snapshot.db"), time.Now()
	position, err := w.source.Snapshot(ctx, "", path, nil)
	if err != nil {
		return nil, err
	}
	file := baseFile{kind: kindBase, revision: position.Revision, time: time.Now().Round(0), auth: auth}
	return &snapshot{baseFile: file, position: position, path: path, took: time.Since(start)}, nil
}

// pack replaces the snapshot, which is plain text, with the base file, and sets its size. auth is the dataMeta.Auth of
// the header.
func (s *snapshot) pack(to Recipients, auth string) error {
	meta := to.meta(s.name(), s.position, auth)
	f, err := os.OpenFile(s.packedPath(), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if err = packBase(f, s.name(), meta, s.path, to); err == nil {
		s.size, err = f.Seek(0, io.SeekCurrent)
	}
	return errors.Join(err, f.Close(), os.Remove(s.path))
}

func (s *snapshot) packedPath() string { return s.path + ".base" }

// uploadBase uploads a packed snapshot. It retries until ctx ends, so that an unreachable target does not cause further
// snapshots.
func (w *Writer) uploadBase(ctx context.Context, s *snapshot) error {
	f, err := os.Open(s.packedPath())
	if err != nil {
		return err
	}
	defer f.Close()
	return w.retryCostly(ctx, "uploading a base", func() error { return put(ctx, w.target, s.name(), f, s.size, baseCommitTimeout) })
}

// maintain checks the newest base, and takes each base that is due, until ctx ends.
func (c *chainWriter) maintain(ctx context.Context) {
	var nextCheck time.Time
	var checkPauses backoff
	for clock.Sleep(ctx, maintainInterval) == nil {
		if time.Now().After(nextCheck) && !c.targetDown.Load() {
			if read, err := c.checkNewestBase(ctx); err != nil {
				c.failed(ctx, "checking the newest base", err)
			} else if !read {
				checkPauses = 0
			}
			nextCheck = time.Now().Add(max(baseCheckInterval, checkPauses.next()))
		}
		if reason := c.baseDue(); reason != "" && time.Now().After(c.nextBase) {
			_ = c.retryCostly(ctx, "taking a base", func() error { return c.addBase(ctx, reason) }) // the loop checks ctx
		}
	}
}

// checkNewestBase sets baseNeeded if the newest base is missing or corrupt. It reports whether it had to read the base.
func (c *chainWriter) checkNewestBase(ctx context.Context) (read bool, err error) {
	newest := c.bases[len(c.bases)-1]
	// A target that has been emptied, or whose volume has been unmounted, still accepts changes.
	listed, err := isListed(ctx, c.target, newest.name())
	if err != nil || listed && !c.baseUnchecked {
		return false, err
	}
	if _, err := checkBase(ctx, c.target, newest); isFileError(err) {
		c.status.errors.Inc()
		c.baseNeeded = err.Error()
	} else if err != nil {
		return true, err
	}
	c.baseUnchecked = false
	return true, nil
}

// baseDue returns why the chain needs a base now, or "".
func (c *chainWriter) baseDue() string {
	newest := c.bases[len(c.bases)-1]
	switch bad := c.pruner.badNewest.Load(); {
	case bad != nil && bad.Name == newest.name():
		return bad.Error()
	case c.config.BaseInterval > 0 && time.Since(newest.time) >= c.config.BaseInterval:
		return "--base-interval has passed"
	case c.config.BaseBytes > 0 && c.bytesSinceBase.Load() >= c.config.BaseBytes:
		return "the changes exceed --base-bytes"
	}
	return c.baseNeeded
}

// addBase uploads a new base, which satisfies every pending reason for a base. It sets the earliest time of the next one.
func (c *chainWriter) addBase(ctx context.Context, reason string) error {
	defer os.RemoveAll(c.baseDir())
	bytes := c.bytesSinceBase.Load()
	auth := c.auth.newest.Load() // the snapshot begins later, so it holds this change
	s, err := c.download(ctx)
	if err != nil {
		return err
	}
	newest := c.bases[len(c.bases)-1]
	if s.revision < newest.revision {
		return fmt.Errorf("the snapshot is at revision %d, before the previous base at revision %d", s.revision, newest.revision)
	}
	s.chain, s.time = c.name, later(s.time, later(newest.time, auth.time).Add(1))
	if err := c.checkHistory(ctx, s.position); err != nil {
		return err
	}
	if err := s.pack(c.config.Recipients, auth.name()); err != nil {
		return err
	}
	if err := c.uploadBase(ctx, s); err != nil {
		return err
	}
	c.bases, c.baseNeeded, c.baseUnchecked = append(c.bases, s.baseFile), "", false
	c.bytesSinceBase.Add(-bytes)
	c.log.Info("base added", "revision", s.revision, "bytes", s.size, "reason", reason)
	c.nextBase = time.Now().Add(basePauseFactor * s.took)
	clock.Wake(c.pruner.baseAdded)
	return c.writeManifest(ctx)
}

// checkHistory waits until the changes up to a snapshot are uploaded. It then checks that the source continues both
// the snapshot and the chain, because the source may have been restored before or during the snapshot.
func (c *chainWriter) checkHistory(ctx context.Context, snapshot follow.Position) error {
	ctx, cancel := context.WithTimeout(ctx, c.config.FlushInterval+catchUpTimeout)
	defer cancel()
	if snapshot.ClusterID != c.buffer.position().ClusterID {
		return fmt.Errorf("the snapshot is of cluster %x: %w", snapshot.ClusterID, follow.ErrOtherCluster)
	}
	for c.status.currentHead().Revision < snapshot.Revision || c.buffer.position().Revision < snapshot.Revision {
		if err := clock.Sleep(ctx, retryMin); err != nil {
			return fmt.Errorf("wait for the changes up to revision %d: %w", snapshot.Revision, err)
		}
	}
	// A compaction during a long snapshot is normal, and the check of the chain's position still applies.
	if err := c.continues(ctx, snapshot); err != nil && !errors.Is(err, follow.ErrCompacted) {
		return err
	}
	return c.continues(ctx, c.buffer.position())
}

// continues returns nil if the source accepts a stream from the position.
func (w *Writer) continues(ctx context.Context, position follow.Position) error {
	accepted := errors.New("the stream has started")
	err := w.source.Stream(ctx, position, nil, func(follow.Batch) error { return accepted })
	if errors.Is(err, accepted) {
		return nil
	}
	return fmt.Errorf("check the history at revision %d: %w", position.Revision, errors.Join(err, ctx.Err()))
}
