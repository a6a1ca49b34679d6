package rowstore

import (
	"sync"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

const (
	// The block cache takes up to 1/blockCacheShare of Config.LookupBytes, as far as the lookup tables leave room.
	// It may always hold cachedBlocksMin blocks.
	blockCacheShare = 4
	cachedBlocksMin = 16
	// cachedEntryBytes is the memory of a cached entry besides its key.
	cachedEntryBytes = 56
	// cachedStepsMax is the number of steps in which a cursor adds to the cache, so that a long scan does not fill it.
	cachedStepsMax = 8
)

// blockCache saves readers from verifying a block again. It has one state of a block. All states of a block have the
// same lookup and the same bounds.
type blockCache struct {
	mu     sync.Mutex
	blocks map[*lookup]verifiedBlock
	bytes  int64
}

// verifiedBlock has the entries of one state of a block. Readers must not change them.
type verifiedBlock struct {
	*block
	entries []entry
	// later is a lower bound of the stamps that later states add.
	later engine.Stamp
}

func (s *summary) cachedBytes() int64 { return s.keyBytes + s.rows*cachedEntryBytes }

func (s *Store) blockCacheBytes() int64 {
	return min(s.config.LookupBytes/blockCacheShare, s.config.LookupBytes-s.lookupBytes.Load())
}

// IndexFitsCache reports whether reads of random old versions verify each block only once.
func (s *Store) IndexFitsCache() bool { return s.view.Load().cachedBytes() <= s.blockCacheBytes() }

// get returns the entries of b. Those above the stamp may be missing, so that a checkpoint does not make the readers of
// old versions verify the block again.
func (c *blockCache) get(b *block, at engine.Stamp) ([]entry, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	known, ok := c.blocks[b.lookup]
	return known.entries, ok && known.floors == b.floors && (known.end == b.end || (known.end < b.end && at < known.later))
}

// add caches a block, and evicts random others to stay within a limit.
func (c *blockCache) add(b verifiedBlock, limit int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.removeLocked(b.lookup)
	c.bytes += b.cachedBytes()
	for other := range c.blocks {
		if c.bytes <= limit || len(c.blocks) < cachedBlocksMin {
			break
		}
		c.removeLocked(other)
	}
	c.blocks[b.lookup] = b
}

// remove frees the entries of a block.
func (c *blockCache) remove(l *lookup) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.removeLocked(l)
}

func (c *blockCache) removeLocked(l *lookup) {
	if known, ok := c.blocks[l]; ok {
		c.bytes -= known.cachedBytes()
		delete(c.blocks, l)
	}
}
