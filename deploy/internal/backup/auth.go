package backup

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/follow"
)

// authCheckInterval is how much older than its keys the users and roles of a restore may be.
const authCheckInterval = 10 * time.Second

// authTracker is what a chain's writer knows about the source's users and roles.
type authTracker struct {
	mu      sync.Mutex // held during a check
	checked time.Time
	// newest is the chain's newest auth file, or a base if the chain has no auth file.
	newest atomic.Pointer[baseFile]
}

// checkAuth uploads an auth file if the users or roles have changed, unless the last check is younger than maxAge. The
// stream calls it before it buffers a batch, so no revision reaches the target before the users that it needs. seen is
// the newest position that the stream has delivered.
func (c *chainWriter) checkAuth(ctx context.Context, seen follow.Position, maxAge time.Duration) error {
	c.auth.mu.Lock()
	defer c.auth.mu.Unlock()
	if time.Since(c.auth.checked) < maxAge {
		return nil
	}
	hash, err := c.authHash(ctx)
	if err != nil {
		return err
	}
	if previous := c.auth.newest.Load(); hash != previous.auth {
		if err := c.addAuthFile(ctx, seen, hash, *previous); err != nil {
			return err
		}
	}
	c.auth.checked = time.Now()
	return nil
}

// addAuthFile saves the source's users and roles. If only a base can hold them, it records that they have changed.
func (c *chainWriter) addAuthFile(ctx context.Context, seen follow.Position, hash string, previous baseFile) error {
	position := c.buffer.position()
	contents, err := c.source.AuthSnapshot(ctx)
	if err != nil {
		return err
	}
	// The source may have been replaced since the stream last checked it, and its users would then be another cluster's.
	check, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := c.continues(check, seen); err != nil {
		return err
	}
	file := baseFile{
		chain: c.name, kind: kindAuth, auth: hash,
		revision: max(position.Revision, previous.revision), time: later(time.Now().Round(0), previous.time.Add(1)),
	}
	if contents == nil {
		file.kind = kindAuthChange
	}
	data, err := sealData(file.name(), position, previous.name(), contents, c.config.Recipients)
	if err != nil {
		return err
	}
	if err := c.retry(ctx, "uploading users and roles", func() error { return putBytes(ctx, c.target, file.name(), data) }); err != nil {
		return err
	}
	c.auth.newest.Store(&file)
	c.log.Info("users or roles changed", "revision", file.revision, "needs_base", file.kind == kindAuthChange)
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
