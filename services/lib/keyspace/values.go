package keyspace

const (
	// cachedValueBytesMax is the longest value in a value cache. For a longer one, the system call that reads it
	// from the page cache is a small part of a request's cost.
	cachedValueBytesMax = 1 << 10
	// valueAlignment rounds the room of a value up, so that a version of a similar length can replace it.
	valueAlignment = 16
	// lengthBits and ringBits are the parts of a place that hold the value's length and the number of its ring.
	lengthBits = 11
	ringBits   = 2
	// The ring of written values takes 1/writtenShare of a value cache.
	writtenShare = 32
)

// The rings of a value cache.
const (
	// ringWritten has the latest writes, because the event of a key's next change needs its value.
	ringWritten = iota
	// ringRead has the values that readers have offered. Writes add nothing to it.
	ringRead
	// ringMissed has positions and no memory. It shows whether ringRead would still have a value that it has refused.
	ringMissed
	ringCount
)

// place is the position, the ring and the length of a value in a value cache. The zero place is the empty value.
type place uint64

// uncached returns the place of a value that is too long for a ring. Its position is the value's length.
func uncached(length int) place { return (place(length)<<ringBits | ringCount) << lengthBits }

func (p place) position() uint64 { return uint64(p) >> (lengthBits + ringBits) }
func (p place) ring() uint64     { return uint64(p) >> lengthBits & (1<<ringBits - 1) }

func (p place) length() uint64 {
	if p.ring() == ringCount {
		return p.position()
	}
	return uint64(p) & (1<<lengthBits - 1)
}

func aligned(n uint64) uint64 { return (n + valueAlignment - 1) &^ (valueAlignment - 1) }

// ring is a buffer in which new values overwrite the oldest ones.
type ring struct {
	memory []byte
	size   uint64
	// end is the position after the newest value. Positions do not wrap around with the ring.
	end uint64
}

// valueCache holds short values. Its memory is outside the Go heap, so no slice of it may leave the Keyspace. The
// Keyspace's lock guards it.
type valueCache [ringCount]ring

// newValueCache returns a cache of the given size. If the system refuses the memory, the cache holds nothing.
func newValueCache(bytes int64) *valueCache {
	c := &valueCache{}
	memory := allocate(c, int(bytes))
	written := uint64(len(memory)) / writtenShare
	c[ringWritten] = ring{memory: memory[:written], size: written}
	c[ringRead] = ring{memory: memory[written:], size: uint64(len(memory)) - written}
	c[ringMissed].size = c[ringRead].size
	return c
}

// holds reports whether a ring has a place and has not reused it.
func (c *valueCache) holds(p place) bool {
	return p.ring() < ringCount && c[p.ring()].end-p.position() <= c[p.ring()].size
}

// get returns the memory of the value at p, or false if the cache does not have the value.
func (c *valueCache) get(p place) ([]byte, bool) {
	if p == 0 || p.ring() == ringMissed || !c.holds(p) {
		return nil, p == 0
	}
	r := &c[p.ring()]
	return r.memory[p.position()%r.size:][:p.length()], true
}

// add appends a value to a ring, unless the value is too long.
func (c *valueCache) add(number uint64, value []byte) place {
	r := &c[number]
	room := aligned(uint64(len(value)))
	switch {
	case room == 0:
		return 0
	case room > min(r.size, cachedValueBytesMax):
		return uncached(len(value))
	case room > r.size-r.end%r.size:
		r.end += r.size - r.end%r.size
	}
	p := place((r.end<<ringBits | number) << lengthBits)
	r.end += room
	return c.write(p, value)
}

// write copies a value to a place with enough room, and returns the place with the new length.
func (c *valueCache) write(p place, value []byte) place {
	p = p - place(p.length()) + place(len(value))
	memory, _ := c.get(p)
	copy(memory, value)
	return p
}

// replace stores a written value, in the room of the value at old if it fits there.
func (c *valueCache) replace(old place, value []byte) place {
	memory, _ := c.get(old)
	if len(value) == 0 || uint64(len(value)) > aligned(uint64(len(memory))) {
		return c.add(ringWritten, value)
	}
	return c.write(old, value)
}

// offer stores a value that a reader has missed at old. A full cache takes it only at a repeated miss, so one pass over
// many keys displaces nothing.
func (c *valueCache) offer(old place, value []byte) place {
	_, cached := c.get(old)
	if cached {
		return old
	}
	if c.holds(old) || c[ringRead].end+aligned(uint64(len(value))) <= c[ringRead].size {
		return c.add(ringRead, value)
	}
	return c.add(ringMissed, value)
}

// Offer proposes an item that a reader has taken from the source for the value cache. It ignores an item that is not
// the key's current version. It does nothing if it would have to wait for the lock.
func (k *Keyspace) Offer(it *Item) {
	locked := k.config.ValueCacheBytes > 0 && len(it.Value) <= cachedValueBytesMax && k.mu.TryLock()
	if !locked {
		return
	}
	defer k.mu.Unlock()
	e := k.mu.items.find(text(it.Key))
	if e != nil && e.mod == it.Mod {
		e.place = k.mu.values.offer(e.place, it.Value)
	}
}
