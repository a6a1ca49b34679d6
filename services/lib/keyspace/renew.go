package keyspace

// The order returns when the keys need at most this part of the budget. The margin keeps a keyspace at its limit from
// warming up again and again.
const refillPercent = 75

// Renew empties a partial keyspace, if it still has BorrowedBytes or if its keys may fit again. In the second case, the
// warm-up begins again. Counts stay known. The goroutine that calls Fill calls Renew between two reads of the source.
func (k *Keyspace) Renew() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.renewable() {
		return
	}
	old := &k.mu.state
	s := k.emptyState()
	s.revision = old.revision
	s.committed = old.committed
	s.forgotten = old.revision
	if k.mayFit() {
		s.saved = old.index
		s.began = old.revision // the changes up to here have no entries that would hide an older version
	} else {
		s.budget = k.config.BudgetBytes
		s.order = nil
		s.index = old.index
		s.needed = old.needed
		s.filled = old.filled
		s.cursor = old.cursor
	}
	k.mu.state = s
}

// renewable reports whether Renew has work, and the source has every change.
func (k *Keyspace) renewable() bool {
	s := &k.mu.state
	return s.partial() && !s.paused && s.committed >= s.revision && (s.budget > k.config.BudgetBytes || k.mayFit())
}

// mayFit reports whether a warm-up of a partial keyspace is worth trying. One that fails corrects state.needed.
func (k *Keyspace) mayFit() bool {
	s := &k.mu.state
	keys := int64(s.index.sums.before(len(s.index.counts)))
	return s.filled && 100*max(s.needed, keys*entryBytes) <= refillPercent*(k.config.BudgetBytes+k.config.BorrowedBytes)
}
