package keyspace

import "slices"

// Blocks are the numbers of keys between Firsts, the first of which is "": what counts
// need of a keyspace that was not filled yet.
type Blocks struct {
	Firsts []string
	Counts []int
}

// Blocks returns the numbers of keys at a revision, which a later process can Restore. ok is false if the
// keyspace is not filled yet, or has forgotten that revision.
func (k *Keyspace) Blocks(at int64) (b Blocks, ok bool) {
	k.mu.RLock()
	defer k.mu.RUnlock()
	s := &k.mu.state
	if !s.remembers(at) {
		return b, false
	}
	x := s.index
	switch {
	case s.saved != nil:
		x = s.saved
	case !s.filled:
		return b, false
	case x == nil:
		x = newIndex(k.config.indexBlock, s.order, true, "")
	}
	b = Blocks{slices.Clone(x.firsts), slices.Clone(x.counts)}
	s.recent.after(at, func(key string, delta int) { b.Counts[blockOf(b.Firsts, key)] -= delta })
	return b, true
}

// Restore lets a keyspace that stands where b was taken count its keys before it is
// filled. Call it before anything is filled or written.
func (k *Keyspace) Restore(b Blocks) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.saved = &index{firsts: b.Firsts, counts: b.Counts, block: k.config.indexBlock, full: make(map[string]struct{})}
	k.mu.saved.sum()
}
