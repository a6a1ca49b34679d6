package keyspace

import "slices"

// Fill takes the next keys after Cursor that existed at a revision, ascending
// and none left out. To all of them later changes were or will be applied; what
// was written meanwhile stays. The keyspace keeps the values' slices. False: too
// much changed since that revision; read on from Cursor at a later one.
func (k *Keyspace) Fill(items []Item, at int64) bool {
	for len(items) > 0 {
		n := min(len(items), fillChunk)
		if !k.fill(items[:n], at) {
			return false
		}
		items = items[n:]
	}
	return true
}

// fill adds or counts some items under one lock. It frees the entries of the keys that were deleted before their read.
func (k *Keyspace) fill(items []Item, at int64) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	s := &k.mu.state
	next := string(items[len(items)-1].Key) + "\x00"
	if s.partial() {
		if s.filled {
			return true // all were counted by an earlier process
		}
		return s.count(len(items), bound{next, true}, at)
	}
	if at < s.began {
		return false
	}
	if at > s.began {
		s.began = at
		s.stale = slices.DeleteFunc(s.stale, s.bury)
	}
	for i := range items {
		if s.items.find(text(items[i].Key)) == nil {
			s.enter(&items[i])
		}
	}
	s.cursor = next
	s.spend(&k.config)
	return true
}

// Expect makes the keyspace partial at once if that many keys cannot fit, so that the warm-up reads no values in
// vain. Call it after Restore.
func (k *Keyspace) Expect(keys int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if keys*entryBytes > k.mu.budget && !k.mu.partial() {
		k.mu.giveUp(k.config.indexBlock)
	}
}

// Settled tells that nothing is left to Fill.
func (k *Keyspace) Settled() bool {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.mu.filled
}

// Cursor is where the next Fill begins: all keys below were taken.
func (k *Keyspace) Cursor() []byte {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return []byte(k.mu.cursor)
}

// Filled ends the warm-up, because no key was at or above Cursor at a revision. It returns false like Fill.
func (k *Keyspace) Filled(at int64) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	s := &k.mu.state
	if at < s.began {
		return false
	}
	if s.partial() && !s.filled && !s.count(0, bound{}, at) {
		return false
	}
	s.filled, s.saved = true, nil
	for _, key := range s.stale {
		s.bury(key)
	}
	s.stale = nil
	return true
}

// count takes n keys from the cursor on into the index of a partial keyspace,
// with what changed there since they were read.
func (s *state) count(n int, to bound, at int64) bool {
	if at < s.forgotten {
		return false
	}
	s.index.grow(s.cursor, n+s.recent.since(at, s.cursor, to))
	s.cursor = to.key
	return true
}

// giveUp makes the keyspace partial. It replaces the order with an index of its counts.
func (s *state) giveUp(block int) {
	if s.saved != nil {
		s.index, s.saved, s.filled = s.saved, nil, true
	} else {
		s.index = newIndex(block, s.order, s.filled, s.cursor)
	}
	s.needed = s.bytes
	for e := range s.order.ascend("", bound{}, true) {
		s.evictable.Push(e.id)
	}
	s.order, s.stale = nil, nil
}

// Crowded receives when Overfull or Renew has work.
func (k *Keyspace) Crowded() <-chan struct{} { return k.crowded }

// Overfull names a block of a partial keyspace that many keys were created in:
// [lo, hi), a nil hi being no bound. Read its first keys, SplitMax at most, and
// Split it; until then counts that end in it cost a longer walk.
func (k *Keyspace) Overfull() (lo, hi []byte, ok bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.mu.partial() {
		return nil, nil, false
	}
	x := k.mu.index
	for first := range x.full {
		delete(x.full, first)
		b := blockOf(x.firsts, first)
		if x.firsts[b] != first || !x.overfull(b) {
			continue
		}
		if b+1 < len(x.firsts) {
			hi = []byte(x.firsts[b+1])
		}
		return []byte(first), hi, true
	}
	return nil, nil, false
}

// SplitMax is how many keys Split is given at most.
const SplitMax = 16 * blockMax

// SplitEvery is the number of keys in the blocks that Split makes.
func (k *Keyspace) SplitEvery() int { return k.config.indexBlock }

// Split divides the block that begins at lo. keys has an element for each of the block's first keys at a revision.
// Split reads only the elements whose position is a multiple of SplitEvery, so the others may be nil. It does
// nothing if the changes since the revision are forgotten.
func (k *Keyspace) Split(lo []byte, keys [][]byte, at int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	s := &k.mu.state
	if !s.partial() || at < s.forgotten {
		return
	}
	if b := blockOf(s.index.firsts, text(lo)); s.index.firsts[b] == text(lo) {
		s.index.split(b, keys, func(lo string, hi bound) int { return s.recent.since(at, lo, hi) })
	}
}

// partial tells whether the budget was spent.
func (s *state) partial() bool { return s.index != nil }

// counted tells whether the index has counted a key's place.
func (s *state) counted(key string) bool { return s.filled || key < s.cursor }
