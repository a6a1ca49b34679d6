package keyspace

import (
	"math"
	"strings"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

// Writer is one command being applied. Get one from Begin.
type Writer struct{ k *Keyspace }

// Begin opens one command and locks readers out until its Commit. One goroutine
// writes. Call nothing but the Writer's methods in between.
func (k *Keyspace) Begin() *Writer {
	k.mu.Lock()
	return &k.writer
}

// Get returns the key as the command sees it, its own writes included. If
// known is false, ask the engine; if known and not Exists, there is no such
// key.
func (w *Writer) Get(key []byte) (it Item, known bool) { return w.k.mu.get(key) }

// Put sets the item of a key. Without a value cache the keyspace keeps the value's slice, which must therefore not be
// part of anything larger than the encoded key-value. Mod is the revision of this command. Create equals Mod if the
// key did not exist.
func (w *Writer) Put(it Item) {
	s := &w.k.mu.state
	e := s.items.find(text(it.Key))
	if e == nil {
		e = s.enter(&it)
		if it.Create == it.Mod {
			s.remember(e, 1, it.Mod)
		}
		return
	}
	existed := e.exists()
	s.set(e, &it)
	if existed {
		return
	}
	if !s.partial() {
		s.order.flip(e)
	}
	s.remember(e, 1, it.Mod)
}

// enter makes an entry for a key that has none.
func (s *state) enter(it *Item) *entry {
	e := s.items.add(it.Key)
	s.bytes += s.cost(e)
	s.set(e, it)
	s.triesOwed += 2
	if s.partial() {
		s.evictable.Push(e.id)
	} else {
		s.order.insert(e)
	}
	return e
}

// Delete says that the key, which existed, went with this revision.
func (w *Writer) Delete(key []byte, revision int64) {
	s := &w.k.mu.state
	gone := Item{Key: key, Mod: revision}
	e := s.items.find(text(key))
	switch {
	case e == nil:
		e = s.enter(&gone)
	case !e.exists():
		return
	default:
		s.set(e, &gone)
		if !s.partial() {
			s.order.flip(e)
		}
	}
	s.remember(e, -1, revision)
}

// remember counts the create or delete of a key and adds it to the recent changes, whose oldest ones make room.
func (s *state) remember(changed *entry, delta int, revision int64) {
	key := s.items.key(changed)
	s.needed += int64(delta * (entryBytes + len(key)))
	if s.saved != nil {
		s.saved.add(key, delta)
	}
	if s.partial() && s.counted(key) {
		s.index.add(key, delta)
		if len(s.index.full) > 0 {
			clock.Wake(s.crowded)
		}
	}
	for s.recent.full(key) {
		s.forget(s.recent.pop())
	}
	s.recent.push(changed, delta, revision)
}

// forget handles a change that has left the recent ones. A keyspace with an order no longer needs the entry of a
// key that this change has deleted.
func (s *state) forget(old existence) {
	s.forgotten = max(s.forgotten, old.revision)
	e := s.items.at(old.entry)
	defer s.items.release(e)
	if s.partial() || old.delta > 0 || e.exists() || e.mod != old.revision {
		return
	}
	key := s.items.key(e)
	done := s.bury(key)
	if !done {
		s.stale = append(s.stale, strings.Clone(key))
	}
}

// bury removes the entry of a deleted key, unless the delete is still a recent change. It returns false if the
// warm-up needs the entry.
func (s *state) bury(key string) (done bool) {
	e := s.items.find(key)
	if e == nil || e.exists() || e.mod > s.forgotten {
		return true
	}
	if e.mod > s.buriable() {
		return false
	}
	s.order.remove(e)
	s.bytes -= s.cost(e)
	s.items.remove(e)
	return true
}

// buriable returns the last revision whose deleted keys no Fill can bring back.
func (s *state) buriable() int64 {
	if s.filled {
		return math.MaxInt64
	}
	return s.began
}

// Learn adds an item that the source has returned since the last Committed, for a key that Get did not know. It ignores
// the item if the key may have changed since.
func (w *Writer) Learn(it Item) {
	s := &w.k.mu.state
	if it.Exists() && s.forgotten <= s.committed && s.items.find(text(it.Key)) == nil {
		s.enter(&it)
	}
}

// Pause releases the lock within a command that is too large for one step. The next Begin continues the command,
// and every query returns "not known" until Commit. The source must have all changes up to the command's
// revision, because Pause evicts them to stay within the budget.
func (w *Writer) Pause(revision int64) {
	w.k.mu.paused = true
	w.k.mu.Unlock()
	w.k.Committed(revision)
}

// Commit ends the command, shows its changes to readers at a revision, and releases the lock. A command that has
// written no key passes the present revision.
func (w *Writer) Commit(revision int64) {
	k := w.k
	if k.mu.revision == 0 {
		// What changed before the first command here was never remembered.
		k.mu.forgotten = max(k.mu.forgotten, revision)
	}
	k.mu.recent.commit(revision)
	k.mu.revision, k.mu.paused = revision, false
	k.mu.spend(&k.config)
	k.mu.Unlock()
}
