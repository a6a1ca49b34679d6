package rowstore

import (
	"cmp"
	"slices"
	"sync"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

const (
	// The batches of an iterator double from batchBytesMin to batchBytesMax, so a caller that stops early wastes little.
	batchBytesMin = 32 << 10
	batchBytesMax = 1 << 20
	// batchedRowBytes is the memory of a row in a batch besides its record.
	batchedRowBytes = 128
	// batchingMax limits the iterators that read ahead, because their callers may wait for a turn or for a slow client.
	batchingMax = 4
)

// Batched is Existing for a caller that reads many values. It reads the records of a batch of rows in the order of their
// addresses, so that neighboring records share one read of a file. The iterator holds up to batchBytesMax and one more row.
// While batchingMax such iterators are open, a further one reads one row at a time.
func (s *Store) Batched(opts engine.IterOptions) engine.Iterator {
	release := sync.OnceFunc(func() { s.batching.Add(-1) })
	if s.batching.Add(1) > batchingMax {
		release()
		return s.Existing(opts)
	}
	rows := s.head.Iterate(func(opts engine.IterOptions) engine.Iterator {
		return &batched{iterator: iterator{entries: s.existingCursor(opts)}, limit: batchBytesMin}
	}, opts)
	return releasing{rows, release}
}

// releasing is an iterator that calls release when it is closed.
type releasing struct {
	engine.Iterator
	release func()
}

// Close implements engine.Iterator.
func (r releasing) Close() {
	r.Iterator.Close()
	r.release()
}

// batched is an iterator that reads ahead.
type batched struct {
	iterator
	limit int64        // the bytes of the next batch
	rest  []engine.Row // of the current batch, in key order
}

// Next implements engine.Iterator.
func (b *batched) Next() bool {
	for len(b.rest) > 0 || b.readBatch() {
		b.row = b.rest[0]
		b.rest = b.rest[1:]
		if b.row.Key != nil {
			return true
		}
	}
	return false
}

// readBatch sets rest, in which an obsolete entry has a zero row. It returns false at the end and after an error.
func (b *batched) readBatch() bool {
	type placed struct {
		entry
		place int
	}
	var batch []placed
	for size := int64(0); size < b.limit; {
		e := b.entries.next()
		if e == nil {
			break
		}
		batch = append(batch, placed{*e, len(batch)})
		size += e.recordBytes() + batchedRowBytes
	}
	b.limit = min(2*b.limit, batchBytesMax)
	slices.SortFunc(batch, func(x, y placed) int { return cmp.Compare(x.seq, y.seq) })
	rows := make([]engine.Row, len(batch))
	for i := 0; i < len(batch) && b.Err() == nil; i++ {
		if b.load(&batch[i].entry) {
			rows[batch[i].place] = b.row
		}
	}
	if b.Err() == nil {
		b.rest = rows
	}
	return len(b.rest) > 0
}
