package cache

import (
	"context"
	"errors"
	"time"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

// preloadEvery is the time between two checks whether all keys fit again. preloadRetryPause follows a failure.
const preloadEvery, preloadRetryPause = time.Minute, time.Second

func (c *Cache) preloadSoon() {
	clock.Wake(c.emptied)
}

// runPreloads loads all keys as far as they fit, until ctx ends. A gateway without its cluster can then serve keys that
// nobody has read before. If the keys did not fit, the next attempt waits until an eighth of the cache is free.
func (c *Cache) runPreloads(ctx context.Context) {
	fitted := true
	for pause := preloadEvery; clock.SleepOrWake(ctx, pause, c.emptied) == nil; {
		c.mu.RLock()
		at, full := c.mu.position, c.mu.segments.bytes > c.mu.segments.capacity/8*7
		c.mu.RUnlock()
		if at.resets == 0 || (full && !fitted && at.preloaded) {
			continue
		}
		err := c.preload(ctx)
		if err != nil && !errors.Is(err, errNoRoom) {
			c.Log.Debug("loading all keys into the cache failed; retrying", "err", err)
			pause = preloadRetryPause
			continue
		}
		if fitted && err != nil {
			c.Log.Info("the keys exceed the cache, so it keeps the keys and ranges that clients read most", "cache-bytes", c.config.Bytes)
		}
		fitted, pause = err == nil, preloadEvery
		c.mu.Lock()
		c.mu.preloaded = c.mu.preloaded || c.mu.resets == at.resets
		c.announceLocked()
		c.mu.Unlock()
	}
}

// preload loads the gaps of the eligible spans. It evicts nothing, and returns errNoRoom if keys are left out.
func (c *Cache) preload(ctx context.Context) error {
	for _, s := range c.eligible {
		for more := true; more; {
			c.mu.RLock()
			gap, found := c.mu.segments.firstGap(s)
			c.mu.RUnlock()
			if !found {
				break
			}
			err := c.load(ctx, &load{Span: gap})
			if err != nil {
				return err
			}
			s.Lo, more = gap.Hi, gap.Hi != s.Hi
		}
	}
	return nil
}
