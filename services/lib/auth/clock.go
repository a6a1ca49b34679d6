package auth

import (
	"sync"
	"time"
)

// Clock measures the lifetimes of tokens. The zero value is ready, and safe for concurrent use.
type Clock struct {
	// Wall replaces the wall clock in tests.
	Wall func() time.Time

	once             sync.Once
	start, startWall time.Time
}

// Instant is one reading of a Clock. Its times differ by the steps of the wall clock since the first reading.
type Instant struct {
	Wall time.Time
	// Steady is the first wall time plus the monotonic time since then. It has no meaning in other processes.
	Steady time.Time
}

// Now reads the clock.
func (c *Clock) Now() Instant {
	now := time.Now()
	wall := now.Round(0)
	if c.Wall != nil {
		wall = c.Wall().Round(0)
	}
	c.once.Do(func() { c.start, c.startWall = now, wall })
	return Instant{Wall: wall, Steady: c.startWall.Add(now.Sub(c.start))}
}

// Earliest returns the earlier of the two times.
func (i Instant) Earliest() time.Time { return i.Wall.Add(min(0, i.Steady.Sub(i.Wall))) }

// Latest returns the later of the two times.
func (i Instant) Latest() time.Time { return i.Wall.Add(max(0, i.Steady.Sub(i.Wall))) }

// Export converts an expiry in steady seconds to the seconds that remain, for another process. It returns 0 if none remain.
func (i Instant) Export(steady int64) (remaining int64) { return max(0, steady-i.Steady.Unix()) }

// Import is the inverse of Export. It returns 0 for an expiry that has passed.
func (i Instant) Import(remaining int64) (steady int64) {
	if remaining == 0 {
		return 0
	}
	return i.Steady.Unix() + remaining
}
