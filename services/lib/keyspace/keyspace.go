package keyspace

import (
	"sync"

	"github.com/quartet-kv/quartet/services/internal/fifo"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// Defaults and limits.
const (
	// BudgetBytesDefault is how much memory keys, values and their overhead
	// may take before the ordered copy is given up.
	BudgetBytesDefault = 256 << 20
	// RecentMaxDefault is how many creates and deletes are remembered, so that
	// readers can tell what changed since the revision that they read at.
	RecentMaxDefault = 1 << 16
	// The keys of these creates and deletes take at most 1/recentShare of the budget in addition to it, or
	// recentBytesMin if that is more.
	recentShare    = 4
	recentBytesMin = 4 << 20
	// ChunkMax is how many items one call of Chunk returns at most, which
	// bounds how long it keeps the writer waiting.
	ChunkMax = 256
	// evictTries bounds how long something to evict is looked for under one lock.
	evictTries = 256
	// fillChunk is how many items Fill takes under one lock.
	fillChunk = 128
)

// shareBytesMax limits each size of a Config. The simulation lowers it.
var shareBytesMax int64 = entriesMax / 2 * entryBytes

// Config of a Keyspace. Zero fields take the defaults.
type Config struct {
	// BudgetBytes bounds Bytes(), but for what is pinned.
	BudgetBytes int64
	// BorrowedBytes is added to BudgetBytes as long as all keys fit. Renew frees that memory when they do not.
	BorrowedBytes int64
	// ValueCacheBytes, if not 0, is the size of a cache for short values, in addition to BudgetBytes. The keyspace
	// then holds no other values, and readers must check Item.ValueOmitted.
	ValueCacheBytes int64
	// RecentMax bounds the creates and deletes remembered.
	RecentMax int
	// indexBlock is how many keys a block of the index has when it is made;
	// tests take a small one.
	indexBlock int
}

// Item is the current generation of a key. Version 0 means that the key does
// not exist; Mod is then the revision that deleted it. The bytes may be shared
// with other readers, and never change.
type Item struct {
	Key     []byte
	Value   []byte
	Create  int64
	Mod     int64
	Version int64
	Lease   int64
	// ValueOmitted is true if the key has a value that only the source holds. See Config.ValueCacheBytes.
	ValueOmitted bool
	// OmittedBytes is the length of that value.
	OmittedBytes uint32
}

// Exists tells whether the key is there.
func (i *Item) Exists() bool { return i.Version != 0 }

// Keyspace is the current generation of all keys, within a budget.
type Keyspace struct {
	config  Config
	crowded chan struct{}
	mu      struct {
		sync.RWMutex
		state
	}
	writer Writer
}

// state is all that the lock guards.
type state struct {
	revision  int64
	committed int64
	bytes     int64
	budget    int64
	// needed estimates the budget for all keys: the bytes when the order was dropped, plus later creates, minus later deletes.
	needed int64
	// paused is true between two steps of a command. Nothing is known then.
	paused bool

	items  *table
	values *valueCache // nil if the entries hold the values
	// order has the existing keys and the remembered ones that went. Once the budget is
	// spent there is an index in its place.
	order *order
	index *index
	// saved counts all keys while the fill has not come to them, if an earlier
	// process left it; see Restore.
	saved   *index
	crowded chan struct{} // told when the index has a full block
	recent  recent
	// forgotten is the highest revision of which a create or delete may not be
	// remembered: a reader below it is told nothing.
	forgotten int64

	filled bool
	began  int64    // the lowest revision that Fill accepts
	cursor string   // all keys below were filled
	stale  []string // keys whose deletes are forgotten, but later than began

	// evictable are the entries of a partial keyspace, longest there first.
	evictable fifo.Queue[id]
	// triesOwed keeps eviction up with large commands: two for each entry since Committed, as one
	// that was used gets a second chance.
	triesOwed int
}

// New returns an empty, incomplete Keyspace at revision 0. It knows no key to
// be absent before Fill has passed it.
func New(c Config) *Keyspace {
	if c.BudgetBytes <= 0 {
		c.BudgetBytes = BudgetBytesDefault
	}
	c.BudgetBytes = min(c.BudgetBytes, shareBytesMax)
	c.BorrowedBytes = min(c.BorrowedBytes, shareBytesMax)
	if c.RecentMax <= 0 {
		c.RecentMax = RecentMaxDefault
	}
	if c.indexBlock <= 0 {
		c.indexBlock = blockMax
	}
	k := &Keyspace{config: c, crowded: make(chan struct{}, 1)}
	k.writer.k = k
	if c.ValueCacheBytes > 0 {
		k.mu.values = newValueCache(min(c.ValueCacheBytes, shareBytesMax))
	}
	k.Reset()
	return k
}

// Reset returns the keyspace to its state after New.
func (k *Keyspace) Reset() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.state = k.emptyState()
}

func (k *Keyspace) emptyState() state {
	items := newTable()
	return state{
		budget:  k.config.BudgetBytes + k.config.BorrowedBytes,
		items:   items,
		values:  k.mu.values,
		order:   &order{entries: items},
		crowded: k.crowded,
		recent:  recent{entries: items, max: k.config.RecentMax, bytesMax: max(k.config.BudgetBytes/recentShare, recentBytesMin)},
	}
}

// Revision is that of the last Commit.
func (k *Keyspace) Revision() int64 {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.mu.revision
}

// Complete tells whether every key is known: filled and within the budget.
func (k *Keyspace) Complete() bool {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.mu.complete()
}

func (s *state) complete() bool { return s.filled && !s.partial() }

// Partial reports whether the budget was spent. Fill then needs no values. Reset and Renew end that state.
func (k *Keyspace) Partial() bool {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.mu.partial()
}

// Bytes is the memory that the entries and the used part of the value cache take.
func (k *Keyspace) Bytes() int64 {
	k.mu.RLock()
	defer k.mu.RUnlock()
	if c := k.mu.values; c != nil {
		return k.mu.bytes + int64(min(c[ringWritten].end, c[ringWritten].size)+min(c[ringRead].end, c[ringRead].size))
	}
	return k.mu.bytes
}

// Get returns the key and the revision at which the result holds. If known is false, the caller must ask
// the source. If known is true and the item does not exist, there is no such key.
func (k *Keyspace) Get(key []byte) (it Item, revision int64, known bool) {
	k.mu.RLock()
	defer k.mu.RUnlock()
	if !k.mu.paused {
		it, known = k.mu.get(key)
	}
	return it, k.mu.revision, known
}

func (s *state) get(key []byte) (it Item, known bool) {
	if e := s.items.find(text(key)); e != nil {
		if s.partial() && !e.used.Load() {
			e.used.Store(true)
		}
		return s.item(e), true
	}
	if s.partial() || !s.filled && string(key) >= s.cursor {
		return Item{}, false
	}
	return Item{}, true
}

// covers tells whether all keys of a range that ends at hi are known.
func (s *state) covers(hi bound) bool {
	return !s.partial() && (s.filled || hi.set && hi.key <= s.cursor)
}

// Chunk appends to items, up to ChunkMax and max, those of [lo, hi) in order,
// and says at which revision they were read. Pass at 0 to read at the present
// revision, and what was returned, with lo moved beyond the last key, for the
// next chunk; more tells that there is one.
//
// Items with Mod > at changed since: what the key held at revision at (perhaps
// nothing) must be asked of the engine. Keys deleted since are among them
// (Exists is false). known is false if the range, or what changed in it since
// at, is not known: read all of it from the engine.
func (k *Keyspace) Chunk(lo, hi []byte, at int64, max int, items []Item) (out []Item, revision int64, more, known bool) {
	k.mu.RLock()
	defer k.mu.RUnlock()
	end := upper(hi)
	if at == 0 {
		at = k.mu.revision
	}
	if !k.mu.covers(end) || !k.mu.remembers(at) {
		return items, at, false, false
	}
	items, more = k.mu.chunk(text(lo), end, at, min(max, ChunkMax), items)
	return items, at, more, true
}

// chunk takes the living and those that went after at.
func (s *state) chunk(lo string, hi bound, at int64, n int, items []Item) (out []Item, more bool) {
	for e := range s.order.ascend(lo, hi, at < s.revision) {
		if !e.exists() && e.mod <= at {
			continue
		}
		if n <= 0 {
			return items, true
		}
		n--
		items = append(items, s.item(e))
	}
	return items, false
}

// Counted is how many keys there are in [From, To) at a revision. A nil To is no
// bound.
type Counted struct {
	N        int64
	From, To []byte
	Revision int64
}

// Count counts the keys that existed in [lo, hi) at revision at (0: the present
// one), without a walk. A partial keyspace knows whole blocks only: what lies
// before From and after To is left for the engine to count, at the Revision. An
// unknown range is left whole: From and To are lo.
func (k *Keyspace) Count(lo, hi []byte, at int64) Counted {
	k.mu.RLock()
	defer k.mu.RUnlock()
	s := &k.mu.state
	if at == 0 {
		at = s.revision
	}
	if lo == nil {
		lo = []byte{} // as To, nil would be no bound
	}
	from, to := text(lo), upper(hi)
	c := Counted{From: lo, To: lo, Revision: at}
	if !s.remembers(at) || s.saved == nil && !s.filled && (!to.set || to.key > s.cursor) || to.above(from) {
		return c
	}
	n := 0
	switch {
	case s.partial():
		n, from, to = s.index.whole(from, to)
	case !s.covers(to):
		n, from, to = s.saved.whole(from, to)
	default:
		n = s.order.count(from, to)
	}
	c.N, c.From, c.To = int64(n-s.recent.since(at, from, to)), view(from), nil
	if to.set {
		c.To = view(to.key)
	}
	return c
}

// remembers reports whether readers can be told of all creates and deletes since a revision.
func (s *state) remembers(at int64) bool { return !s.paused && at >= s.forgotten && at <= s.revision }

// Committed says that everything up to revision can be read from the engine
// (or that there is none), so that it need not be kept for want of memory.
func (k *Keyspace) Committed(revision int64) {
	for k.evictSome(revision) {
	}
}

// evictSome does one step of Committed under the lock, and reports whether another step is needed.
func (k *Keyspace) evictSome(committed int64) (more bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	s := &k.mu.state
	s.committed = max(s.committed, committed)
	s.spend(&k.config)
	if k.renewable() {
		clock.Wake(s.crowded)
	}
	s.triesOwed -= evictTries
	if s.triesOwed <= 0 || s.bytes <= s.budget {
		s.triesOwed = 0
	}
	return s.triesOwed > 0
}

// spend enforces the budget. It first forgets deleted keys, then drops the order, and then evicts unused entries that the
// source has.
func (s *state) spend(c *Config) {
	budget := s.budget
	for s.bytes > budget && !s.partial() && s.recent.ring.Len() > 0 && s.recent.ring.At(0).revision <= min(s.committed, s.buriable()) {
		s.forget(s.recent.pop())
	}
	if s.bytes <= budget {
		return
	}
	if !s.partial() {
		s.giveUp(c.indexBlock)
	}
	for tries := evictTries; tries > 0 && s.bytes > budget && s.evictable.Len() > 0; tries-- {
		if e := s.items.at(s.evictable.Pop()); e.mod > s.committed || e.used.Swap(false) {
			s.evictable.Push(e.id)
		} else {
			s.bytes -= s.cost(e)
			s.items.remove(e)
		}
	}
}
