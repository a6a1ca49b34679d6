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
	"github.com/quartet-kv/quartet/services/clock"
)

const (
	// maintainInterval is how often the writer checks whether a base or pruning is due.
	maintainInterval = 250 * time.Millisecond
	authPollInterval = 10 * time.Second
	// After a base, the writer takes no further base for basePauseFactor times as long as the snapshot took. This bounds
	// the load on the source if users change constantly.
	basePauseFactor = 4
	// failurePause is the least time between a failed base or pruning and the next attempt.
	failurePause = 10 * time.Second
	// snapshotTimeout bounds the download of a snapshot, and catchUpTimeout the wait for the changes up to its revision.
	snapshotTimeout = time.Hour
	catchUpTimeout  = 10 * time.Minute
)

// snapshot is a base in the temporary directory that is not yet uploaded.
type snapshot struct {
	baseFile
	position follow.Position
	path     string
}

// beginChain uploads the first base of a new chain.
func (w *Writer) beginChain(ctx context.Context, number int) (*chainWriter, error) {
	defer os.RemoveAll(w.tempDir)
	start := time.Now()
	s, err := w.download(ctx)
	if err != nil {
		return nil, err
	}
	s.chain = newChainName(number, s.time, s.position.ClusterID)
	w.status.sawSource(s.revision)
	if err := s.pack(); err != nil {
		return nil, err
	}
	putManifest := func(m manifest) error {
		return w.retry(ctx, "writing the manifest", func() error { return w.putManifest(ctx, s.chain, m) })
	}
	if err := putManifest(manifest{Unfinished: true}); err != nil {
		return nil, err
	}
	c := newChainWriter(w, []baseFile{s.baseFile}, s.position, head{Chain: s.chain, Revision: s.revision, Time: s.time})
	if err := c.uploadFirstBase(ctx, s); err != nil {
		return nil, err
	}
	if err := putManifest(manifest{Bases: baseNames(c.bases), Head: c.uploaded}); err != nil {
		return nil, err
	}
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

// download reads the version of the users and roles first, so that a change during the snapshot causes another base.
func (w *Writer) download(ctx context.Context) (*snapshot, error) {
	auth, err := w.authHash(ctx)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(w.tempDir, 0o700); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, snapshotTimeout)
	defer cancel()
	path := filepath.Join(w.tempDir, "snapshot.db")
	position, err := w.source.Snapshot(ctx, "", path, nil)
	if err != nil {
		return nil, err
	}
	return &snapshot{baseFile: baseFile{revision: position.Revision, time: time.Now().Round(0), auth: auth}, position: position, path: path}, nil
}

func (w *Writer) authHash(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	version, exact, err := w.source.AuthVersion(ctx)
	if err != nil {
		return "", fmt.Errorf("read the users and roles: %w", err)
	}
	if !exact {
		w.inexactAuth.Do(func() {
			w.log.Warn("the source does not report password changes; a new password reaches the backup with the next base")
		})
	}
	return authHash(version), nil
}

// pack writes the base file beside the snapshot, and sets its size.
func (s *snapshot) pack() error {
	f, err := os.OpenFile(s.packedPath(), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if err = packBase(f, s.name(), s.position, s.path); err == nil {
		s.size, err = f.Seek(0, io.SeekCurrent)
	}
	return errors.Join(err, f.Close())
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
	return w.retry(ctx, "uploading a base", func() error { return put(ctx, w.target, s.name(), f, s.size) })
}

// maintain takes bases and prunes until ctx ends.
func (c *chainWriter) maintain(ctx context.Context) {
	var nextAuthPoll, nextBase, nextPrune time.Time
	for clock.Sleep(ctx, maintainInterval) == nil {
		if time.Now().After(nextAuthPoll) {
			nextAuthPoll = time.Now().Add(authPollInterval)
			if err := c.checkNewestBase(ctx); err != nil {
				c.failed(ctx, "checking whether a base is due", err)
			}
		}
		if reason := c.baseDue(); reason != "" && time.Now().After(nextBase) {
			took, err := c.addBase(ctx, reason)
			pause := basePauseFactor * took
			if err != nil {
				c.failed(ctx, "taking a base", err)
				pause = max(pause, failurePause)
			}
			nextBase = time.Now().Add(pause)
		}
		if time.Now().After(nextPrune) {
			if err := c.prune(ctx); err != nil {
				c.failed(ctx, "pruning", err)
				nextPrune = time.Now().Add(failurePause)
			}
		}
	}
}

// checkNewestBase sets baseNeeded if the newest base is missing, is corrupt, or has outdated users and roles.
func (c *chainWriter) checkNewestBase(ctx context.Context) error {
	newest := c.bases[len(c.bases)-1]
	// A target that has been emptied, or whose volume has been unmounted, still accepts changes.
	listed, err := isListed(ctx, c.target, newest.name())
	if err != nil {
		return err
	}
	if c.baseUnchecked || !listed {
		if _, err := readBase(ctx, c.target, newest, "", nil); isFileError(err) {
			c.status.errors.Inc()
			c.baseNeeded = err.Error()
		} else if err != nil {
			return err
		}
		c.baseUnchecked = false
	}
	auth, err := c.authHash(ctx)
	if err == nil && auth != newest.auth {
		c.baseNeeded = "users or roles changed"
	}
	return err
}

// baseDue returns the reason for a new base, or "".
func (c *chainWriter) baseDue() string {
	switch {
	case c.config.BaseInterval > 0 && time.Since(c.bases[len(c.bases)-1].time) >= c.config.BaseInterval:
		return "--base-interval has passed"
	case c.config.BaseBytes > 0 && c.bytesSinceBase.Load() >= c.config.BaseBytes:
		return "the changes exceed --base-bytes"
	}
	return c.baseNeeded
}

// addBase adds a base to the chain, and returns how long the source took for the snapshot.
func (c *chainWriter) addBase(ctx context.Context, reason string) (time.Duration, error) {
	defer os.RemoveAll(c.tempDir)
	start, bytes := time.Now(), c.bytesSinceBase.Load()
	s, err := c.download(ctx)
	took := time.Since(start)
	if err != nil {
		return took, err
	}
	newest := c.bases[len(c.bases)-1]
	if s.revision < newest.revision {
		return took, fmt.Errorf("the snapshot is at revision %d, before the previous base at revision %d", s.revision, newest.revision)
	}
	s.chain, s.time = c.name, later(s.time, newest.time.Add(1))
	if err := c.checkHistory(ctx, s.position); err != nil {
		return took, err
	}
	if err := s.pack(); err != nil {
		return took, err
	}
	if err := c.uploadBase(ctx, s); err != nil {
		return took, err
	}
	c.bases, c.baseNeeded, c.baseUnchecked = append(c.bases, s.baseFile), "", false
	c.bytesSinceBase.Add(-bytes)
	c.log.Info("base added", "revision", s.revision, "bytes", s.size, "reason", reason)
	return took, c.retry(ctx, "writing the manifest", func() error { return c.writeManifest(ctx) })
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
