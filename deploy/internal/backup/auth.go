package backup

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/follow"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	// authCheckInterval is how much older than its keys the users and roles of a restore may be.
	authCheckInterval = 10 * time.Second
	// authPauseMax bounds the pause after a failed download of the users and roles.
	authPauseMax = time.Minute
)

// authTracker is what a chain's writer knows about the source's users and roles.
type authTracker struct {
	// newest is the chain's newest auth file, or a base if the chain has no auth file.
	newest atomic.Pointer[baseFile]

	// checking is a lock for the other fields. It is a channel so that a stop need not wait for a download.
	checking chan struct{}
	saved    string    // the hash of the users and roles in newest, or "" if that file cannot be read
	checked  time.Time // the start of the last check, or zero while a change is not saved
	covered  int64     // a revision that the source had reached before the last check
}

// checkAuth uploads an auth file if the users or roles have changed, unless the last check is younger than maxAge. The
// stream calls it before it buffers a batch, so no revision reaches the target before the users that it needs.
func (c *chainWriter) checkAuth(ctx context.Context, batch follow.Batch, maxAge time.Duration) error {
	select {
	case c.auth.checking <- struct{}{}:
		defer func() { <-c.auth.checking }()
	case <-ctx.Done():
		return ctx.Err()
	}
	// Revisions that precede the last check need no other, so the backup advances even if every check takes long.
	catchingUp := c.buffer.position().Revision < c.auth.covered && batch.Position.Revision <= c.auth.covered
	if catchingUp || time.Since(c.auth.checked) < maxAge {
		return nil
	}
	start := time.Now()
	hash, err := c.authHash(ctx)
	if err != nil {
		return err
	}
	if hash != c.auth.saved {
		c.auth.checked = time.Time{}
		if err := c.addAuthFile(ctx, batch.Position, hash); err != nil {
			return err
		}
	}
	c.auth.saved = hash
	c.auth.checked = start
	c.auth.covered = batch.SourceRevision
	return nil
}

// addAuthFile saves the source's users and roles. seen is the newest position that the stream has delivered.
func (c *chainWriter) addAuthFile(ctx context.Context, seen follow.Position, hash string) error {
	position, previous := c.buffer.position(), c.auth.newest.Load()
	file := baseFile{
		chain: c.name, kind: kindAuth, auth: hash,
		revision: max(position.Revision, previous.revision), time: later(time.Now().Round(0), previous.time.Add(1)),
	}
	if err := os.MkdirAll(c.tempDir, 0o700); err != nil {
		return err
	}
	download, cancel := context.WithTimeout(ctx, snapshotTimeout)
	defer cancel()
	start := time.Now()
	contents, err := c.source.AuthSnapshot(download, filepath.Join(c.tempDir, "auth.db"))
	if err != nil {
		_ = clock.Sleep(ctx, min(basePauseFactor*time.Since(start), authPauseMax)) // the caller retries at once
		return err
	}
	// The source may have been replaced since the stream last checked it, and its users would then be another cluster's.
	check, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := c.continues(check, seen); err != nil {
		return err
	}
	data, err := sealData(file.name(), position, previous.name(), contents, c.config.Recipients)
	if err != nil {
		return err
	}
	if err := c.retry(ctx, "uploading users and roles", func() error { return putBytes(ctx, c.target, file.name(), data) }); err != nil {
		return err
	}
	c.auth.newest.Store(&file)
	c.log.Info("users or roles changed", "revision", file.revision)
	return nil
}

// authHash returns the hash of the version of the source's users and roles.
func (w *Writer) authHash(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	version, exact, err := w.source.PasswordVersion(ctx)
	if err != nil {
		return "", fmt.Errorf("read the users and roles: %w", err)
	}
	if !exact {
		w.inexactAuth.Do(func() {
			w.log.Warn("the source is etcd 3.4, and its /metrics does not show the auth revision; " +
				"a new password reaches the backup only with the next base")
		})
	}
	return authHash(version), nil
}
