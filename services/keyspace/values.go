package keyspace

import "math"

const (
	// cachedValueBytesMax is the longest value in a value cache. For a longer one, the system call that reads it
	// from the page cache is a small part of a request's cost.
	cachedValueBytesMax = 1 << 10
	// valueAlignment rounds the room of a value up, so that a version of a similar length can replace it.
	valueAlignment = 16
	// lengthBits is the part of a place that holds the value's length.
	lengthBits = 11
)

// place is the position and the length of a value in a value cache. The zero place is the empty value.
type place uint64

// uncached is the place of a value that was too long.
const uncached place = math.MaxUint64

func (p place) position() uint64 { return uint64(p) >> lengthBits }
func (p place) length() uint64   { return uint64(p) & (1<<lengthBits - 1) }

func aligned(n uint64) uint64 { return (n + valueAlignment - 1) &^ (valueAlignment - 1) }

// valueCache is a ring buffer of short values, in which new values overwrite the oldest ones. Its memory is outside
// the Go heap, so no slice of it may leave the Keyspace. The Keyspace's lock guards it.
type valueCache struct {
	ring []byte
	// end is the position after the newest value. Positions do not wrap around with the ring.
	end uint64
}

// newValueCache returns a cache of the given size. If the system refuses the memory, the cache holds nothing.
func newValueCache(bytes int64) *valueCache {
	c := &valueCache{}
	c.ring = allocate(c, int(bytes))
	return c
}

// holds reports whether the value at p has not been overwritten.
func (c *valueCache) holds(p place) bool {
	return p != uncached && c.end-p.position() <= uint64(len(c.ring))
}

func (c *valueCache) at(p place) []byte {
	return c.ring[p.position()%uint64(len(c.ring)):][:p.length()]
}

// get returns the value at p, or false if the cache does not have it. The next replace may overwrite the result.
func (c *valueCache) get(p place) ([]byte, bool) {
	if p == 0 || !c.holds(p) {
		return nil, p == 0
	}
	return c.at(p), true
}

// replace stores a value, in the room of the value at old if it fits there.
func (c *valueCache) replace(old place, value []byte) place {
	n, size := uint64(len(value)), uint64(len(c.ring))
	position := old.position()
	switch {
	case n == 0:
		return 0
	case aligned(n) > min(size, cachedValueBytesMax):
		return uncached
	case !c.holds(old) || n > aligned(old.length()):
		if left := size - c.end%size; left < aligned(n) {
			c.end += left
		}
		position = c.end
		c.end += aligned(n)
	}
	p := place(position<<lengthBits | n)
	copy(c.at(p), value)
	return p
}
