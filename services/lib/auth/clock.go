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

// Export converts an expiry in steady seconds for another process. Both results are 0 if it has passed.
func (i Instant) Export(steady int64) (wall, remaining int64) {
	if remaining = steady - i.Steady.Unix(); remaining <= 0 {
		return 0, 0
	}
	return i.Wall.Unix() + remaining, remaining
}

// Import is the inverse of Export. It uses the wall time only for a sender of release 0.2.0, which omits remaining.
func (i Instant) Import(wall, remaining int64) (steady int64) {
	if remaining == 0 {
		remaining = wall - i.Wall.Unix()
	}
	return i.Steady.Unix() + remaining
}
