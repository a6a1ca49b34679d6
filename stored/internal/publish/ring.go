package publish

import (
	"sync"
	"sync/atomic"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/lib/invariant"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// batchOverheadBytes is what a batch costs beside its events.
const batchOverheadBytes = 256

// Ring holds the recent batches.
type Ring struct {
	bytesMax int
	// bytesKept is the size above which the ring drops the batches that all followers have received.
	bytesKept int

	mu struct {
		sync.Mutex
		entries     []ringEntry // the oldest first
		bytes       int
		followers   map[*atomic.Uint64]struct{} // the index that each has received
		end         *buspb.Batch                // the state after the last batch, as a heartbeat
		added       chan struct{}               // closed and replaced when a batch is added
		publish     bool
		chosen      chan struct{} // closed and replaced when publish becomes true
		chosenAfter logid.Index   // the position before the batch that made publish true
	}
}

type ringEntry struct {
	batch *buspb.Batch
	bytes int
}

// NewRing returns an empty ring at the state of a heartbeat. The ring keeps bytesKept of batches for followers
// that connect later, and up to bytesMax for those that are connected and behind.
func NewRing(bytesKept, bytesMax int, at *buspb.Batch) *Ring {
	r := &Ring{bytesMax: bytesMax, bytesKept: min(bytesKept, bytesMax)}
	r.mu.followers = make(map[*atomic.Uint64]struct{})
	r.mu.end = at
	r.mu.added = make(chan struct{})
	r.mu.chosen = make(chan struct{})
	return r
}

// BytesMax returns the size above which the ring drops batches that a gateway may still need.
func (r *Ring) BytesMax() int { return r.bytesMax }

// Add appends a batch, whose events take about the given bytes. An empty one
// that goes nowhere only renews the state. The caller holds the pipeline's lock.
func (r *Ring) Add(b *buspb.Batch, bytes int, publish bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	invariant.Check(b.PrevIndex == r.mu.end.At.Index, "batch after %d added at %d", b.PrevIndex, r.mu.end.At.Index)
	changed := r.mu.publish != publish
	if changed && publish {
		close(r.mu.chosen)
		r.mu.chosen, r.mu.chosenAfter = make(chan struct{}), logid.Index(b.PrevIndex)
	}
	r.mu.publish = publish
	r.mu.end = heartbeat(b)
	if b.At.Index > b.PrevIndex {
		r.mu.entries = append(r.mu.entries, ringEntry{b, bytes + batchOverheadBytes})
		r.mu.bytes += bytes + batchOverheadBytes
		r.trimLocked()
		changed = true
	}
	if changed {
		close(r.mu.added)
		r.mu.added = make(chan struct{})
	}
}

// Followed reports whether the ring has a follower.
func (r *Ring) Followed() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.mu.followers) > 0
}

// join registers a follower that has received the batches up to index. The follower updates received.
func (r *Ring) join(index logid.Index) (received *atomic.Uint64, leave func()) {
	received = new(atomic.Uint64)
	received.Store(uint64(index))
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.followers[received] = struct{}{}
	return received, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.mu.followers, received)
	}
}

// receivedByAll returns the index up to which every follower has received the batches.
func (r *Ring) receivedByAll() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.receivedLocked()
}

func (r *Ring) receivedLocked() uint64 {
	received := r.mu.end.At.GetIndex()
	for follower := range r.mu.followers {
		received = min(received, follower.Load())
	}
	return received
}

// trimLocked drops the oldest batches that exceed a limit, but keeps the last batch.
func (r *Ring) trimLocked() {
	received := r.receivedLocked()
	cut := 0
	for r.mu.bytes > r.bytesKept && cut < len(r.mu.entries)-1 {
		oldest := &r.mu.entries[cut]
		if r.mu.bytes <= r.bytesMax && oldest.batch.At.Index > received {
			break
		}
		r.mu.bytes -= oldest.bytes
		*oldest = ringEntry{}
		cut++
	}
	r.mu.entries = r.mu.entries[cut:]
}

// heartbeat says the state after b, and nothing else.
func heartbeat(b *buspb.Batch) *buspb.Batch {
	return &buspb.Batch{
		ClusterId: b.ClusterId, History: b.History, At: b.At, PrevIndex: b.At.GetIndex(), PrevRevision: b.Revision, Revision: b.Revision,
		CompactRevision: b.CompactRevision, AuthRevision: b.AuthRevision, AlarmVersion: b.AlarmVersion, RaftTerm: b.RaftTerm,
	}
}

// view is what a reader finds after its position.
type view struct {
	batches     []*buspb.Batch
	end         *buspb.Batch
	added       <-chan struct{}
	publish     bool
	chosen      <-chan struct{}
	chosenAfter logid.Index
	// behind: the ring no longer has what follows the position.
	behind bool
}

// batchesPerLook bounds what one look copies.
const batchesPerLook = 256

// after looks at what follows index.
func (r *Ring) after(index logid.Index) view {
	r.mu.Lock()
	defer r.mu.Unlock()
	v := view{end: r.mu.end, added: r.mu.added, publish: r.mu.publish, chosen: r.mu.chosen, chosenAfter: r.mu.chosenAfter}
	if uint64(index) >= r.mu.end.At.GetIndex() {
		return v
	}
	entries := r.mu.entries
	if len(entries) == 0 || entries[0].batch.PrevIndex > uint64(index) {
		v.behind = true
		return v
	}
	// The first batch that ends beyond index; readers are mostly at the end.
	at := len(entries)
	for at > 0 && entries[at-1].batch.At.Index > uint64(index) {
		at--
	}
	for _, e := range entries[at:min(len(entries), at+batchesPerLook)] {
		v.batches = append(v.batches, e.batch)
	}
	return v
}
