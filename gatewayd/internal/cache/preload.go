package cache

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/quartet-kv/quartet/services/clock"
)

// preloadEvery is the time between two checks whether all keys fit again.
const preloadEvery = time.Minute

func (c *Cache) preloadSoon() {
	select {
	case c.emptied <- struct{}{}:
	default:
	}
}

// runPreloads loads all keys whenever they fit, until ctx ends. A gateway without its cluster can then serve keys that
// nobody has read before.
func (c *Cache) runPreloads(ctx context.Context) {
	fitted := true
	for pause := preloadEvery; clock.SleepOrWake(ctx, pause, c.emptied) == nil; {
		at, _ := c.position()
		if at.resets == 0 {
			continue
		}
		err := c.preload(ctx)
		if err != nil && !errors.Is(err, errNoRoom) {
			c.Log.Debug("loading all keys into the cache failed; retrying", "err", err)
			pause = loadPause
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

// preload loads the gaps of each eligible span that may fit. It evicts nothing, and returns errNoRoom if keys are left out.
func (c *Cache) preload(ctx context.Context) (result error) {
	for _, s := range c.eligible {
		err := c.preloadSpan(ctx, s)
		if err != nil && !errors.Is(err, errNoRoom) {
			return err
		}
		result = cmp.Or(result, err)
	}
	return result
}

func (c *Cache) preloadSpan(ctx context.Context, s span) error {
	var keys int64
	for checked := false; ; checked = true {
		c.mu.RLock()
		gap, found := c.mu.segments.firstGap(s)
		full := c.mu.segments.bytes > c.capacity()/8*7
		c.mu.RUnlock()
		var err error
		switch {
		case !found:
			return nil
		case full && !checked:
			return errNoRoom
		case !checked:
			keys, err = c.countKeys(ctx, s)
		}
		if err == nil {
			err = c.load(ctx, load{span: gap, keys: keys})
		}
		if err != nil || gap.hi == s.hi {
			return err
		}
		s.lo, keys = gap.hi, 0
	}
}
