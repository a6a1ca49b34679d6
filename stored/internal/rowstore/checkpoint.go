package rowstore

import (
	"fmt"

	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/stored/internal/checked"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/segment"
)

const (
	// commitRowsMax is how many rows go to the engine in one call.
	commitRowsMax = 2048
	// A checkpoint takes time for each block of the index. Due therefore waits for dueBytesPerRow of write buffer
	// for each row of the index, and for at least dueBytesMin.
	dueBytesMin    = 1 << 20
	dueBytesPerRow = 4
	// BLOCKS is saved when this many rows or bytes of values are newer than the file. They limit the
	// replay at a start. A store with more blocks than unsavedRowsMax waits for as many rows as it has
	// blocks, so that saving costs a few bytes for each row.
	unsavedRowsMax  = 32 << 10
	unsavedBytesMax = 64 << 20
)

// Append adds a version, which can be read immediately. Stamps must not decrease, each version is
// added once, and the history rows of a stamp follow its key rows. An empty value is a tombstone.
// The store keeps the key's bytes.
func (s *Store) Append(r engine.Row) error {
	if err := s.Err(); err != nil {
		return err
	}
	record, err := recordOf(r)
	if err == nil {
		err = s.log.Append(&record)
	}
	if err != nil {
		return s.fail(err)
	}
	s.noteAppended(r, record.Seq)
	return nil
}

// noteAppended adds a row to the write buffer, given the address of its record.
func (s *Store) noteAppended(r engine.Row, seq uint64) {
	s.next = seq + 1
	s.unsynced += int64(len(r.Key) + len(r.Value))
	if !isHistory(r.Key) {
		s.buffer.add(entry{key: s.head.Short(r.Key), stamp: r.Stamp, seq: seq, size: uint32(len(r.Value))})
	}
}

// recordOf returns the record of a row. Puts and history rows carry their revision, by which a
// reader of the history finds its start.
func recordOf(r engine.Row) (segment.Record, error) {
	if len(r.Key) == 0 || isHistory(r.Key) && len(r.Key) < 1+8 {
		return segment.Record{}, fmt.Errorf("%w: row %q has a malformed key", engine.ErrCorrupt, r.Key)
	}
	record := segment.Record{Stamp: uint64(r.Stamp), Kind: r.Key[0], Name: r.Key[1:], Value: r.Value}
	switch {
	case record.Kind == row.PrefixHistory:
		record.Revision = int64(row.Number(r.Key))
	case record.Kind == row.PrefixKey && len(r.Value) > 0:
		it, err := kv.Parse(r.Value)
		if err != nil {
			return record, fmt.Errorf("%w: row %.80q: %w", engine.ErrCorrupt, r.Key, err)
		}
		record.Revision = it.Mod
	}
	return record, nil
}

// Due reports whether the write buffer is large enough for an efficient checkpoint. That size grows with the
// index, so a small store needs a large buffer only while its disk is slow.
func (s *Store) Due() bool {
	return s.buffer.putBytes >= max(dueBytesMin, s.view.Load().rows*dueBytesPerRow)
}

// Full reports whether the write buffer has reached its limit or was spilled. A checkpoint must then begin.
func (s *Store) Full() bool { return s.spilled || s.buffer.bytes.Load() >= s.config.BufferBytes }

// Unsynced returns the bytes that were appended since the last Begin.
func (s *Store) Unsynced() int64 { return s.unsynced }

// Checkpoint is a position on its way to the disk.
type Checkpoint struct {
	store  *Store
	mark   segment.Mark
	buffer *buffer
	done   chan struct{}
}

// Begin starts a checkpoint of all rows that were appended, which amount to pos. The caller then
// calls Sync and Finish, while it may append more rows. The previous checkpoint must be finished.
func (s *Store) Begin(pos engine.Position) (*Checkpoint, error) {
	if err := s.Err(); err != nil {
		return nil, err
	}
	mark, err := s.log.Mark(pos)
	if err != nil {
		return nil, s.fail(err)
	}
	s.unsynced, s.spilled, s.checkpointed = 0, false, make(chan struct{})
	return &Checkpoint{store: s, mark: mark, buffer: s.replaceBuffer(), done: s.checkpointed}, nil
}

// replaceBuffer starts a new write buffer and returns the old one, which readers still see.
func (s *Store) replaceBuffer() *buffer {
	old := s.buffer
	s.buffer = newBuffer(s.seed)
	s.publish(func(v *view) { v.buffers = []*buffer{s.buffer, old} })
	return old
}

// Sync makes the checkpoint survive a power cut.
func (c *Checkpoint) Sync() error { return c.store.fail(c.store.log.Sync(c.mark)) }

// Finish writes the write buffer to the engine. Synced then returns the checkpoint's position.
// Finish lets other work have the CPU, unless the next write buffer is half full.
func (c *Checkpoint) Finish() error {
	return c.finish(func() {
		if s := c.store; s.view.Load().buffers[0].bytes.Load() < s.config.BufferBytes/2 {
			clock.Rest()
		}
	})
}

func (c *Checkpoint) finish(rest func()) error {
	if err := c.store.flush(c.buffer, c.mark.Next, rest); err != nil {
		return err
	}
	c.store.synced.Store(&c.mark.Position)
	close(c.done)
	return nil
}

// Checkpoint does Begin, Sync and Finish, as fast as possible.
func (s *Store) Checkpoint(pos engine.Position) error {
	c, err := s.Begin(pos)
	if err == nil {
		err = c.Sync()
	}
	if err == nil {
		err = c.finish(noRest)
	}
	return err
}

func noRest() {}

// flush moves a buffer with the synced records before end into the index, and saves BLOCKS if that is due.
// It calls rest after every few milliseconds of work.
func (s *Store) flush(b *buffer, end uint64, rest func()) error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	s.mark = end
	if err := s.moveToIndex(b, end, rest); err != nil {
		return err
	}
	rowsMax := int64(max(unsavedRowsMax, len(s.view.Load().blocks)))
	if !s.blocksInvalid && s.unsaved.rows < rowsMax && s.unsaved.bytes < unsavedBytesMax {
		return nil
	}
	s.blocksInvalid = false
	return s.save()
}

// moveToIndex moves a buffer with the records before end into the engine and the blocks. The caller holds writeMu.
func (s *Store) moveToIndex(b *buffer, end uint64, rest func()) error {
	entries := b.sorted()
	if err := s.commit(entries, rest); err != nil {
		return s.fail(err)
	}
	old := s.view.Load()
	blocks, err := s.addToBlocks(old, entries, end, rest)
	if err != nil {
		return s.fail(err)
	}
	var now *view
	s.publish(func(v *view) {
		v.setBlocks(blocks)
		added := b.all()
		if len(added) > 0 {
			v.later = added[len(added)-1].stamp
		}
		v.indexed, v.buffers, now = end, v.buffers[:1:1], v
	})
	s.evictLookups()
	s.unsaved.rows += int64(len(entries))
	s.unsaved.bytes += now.valueBytes - old.valueBytes
	return nil
}

// commit writes ordered entries to the engine. The caller holds writeMu.
func (s *Store) commit(entries []entry, rest func()) error {
	rows := make([]engine.Row, 0, min(len(entries), commitRowsMax))
	var values []byte
	for len(entries) > 0 {
		rows, values = rows[:0], values[:0]
		for i := range entries[:min(len(entries), commitRowsMax)] {
			e, start := &entries[i], len(values)
			values = e.appendValue(values)
			rows = append(rows, engine.Row{Key: e.key, Value: values[start:], Stamp: e.stamp})
		}
		err := s.withIndex(func(e engine.Engine) error { return e.Write(rows) })
		if entries = entries[len(rows):]; err != nil || len(entries) == 0 {
			return err
		}
		rest()
	}
	return nil
}

// addToBlocks returns the blocks of a view after ordered entries have reached the engine.
func (s *Store) addToBlocks(v *view, entries []entry, end uint64, rest func()) ([]*block, error) {
	blocks := make([]*block, 0, len(v.blocks)+len(entries)/s.config.BlockRows)
	read := 0 // rows since the last rest
	for i, old := range v.blocks {
		limit, n := v.limit(i), 0
		for n < len(entries) && (limit == nil || !limit.precedes(&entries[n])) {
			n++
		}
		if n == 0 {
			blocks = append(blocks, old)
			continue
		}
		added, b := entries[:n], *old
		entries, b.end = entries[n:], end
		for j := range added {
			b.add(&added[j])
			b.changed = max(b.changed, added[j].stamp)
		}
		if !b.exceeds(s.config.BlockRows, 2) {
			s.updateLookup(old, end, added)
			blocks = append(blocks, &b)
			continue
		}
		all, err := s.verify(&b, limit)
		if err != nil {
			return nil, err
		}
		blocks = s.appendSplit(blocks, &b, all, old.lookup.current(old))
		s.dropLookup(old.lookup)
		if read += len(all); read >= 4*commitRowsMax {
			read = 0
			rest()
		}
	}
	return blocks, nil
}

// appendSplit divides a block with its entries into blocks of equal size.
func (s *Store) appendSplit(blocks []*block, b *block, entries []entry, withLookups bool) []*block {
	rowsMax := len(entries)/max(1, len(entries)/s.config.BlockRows) + 1
	for first := b.first; len(entries) > 0; {
		part := &block{first: first, floors: b.floors, end: b.end, lookup: &lookup{}}
		if first.withinKey() {
			part.changed = first.below
		}
		n := 0
		for ; n < min(rowsMax, len(entries)) && (n < blockRowsMin || part.keyBytes < blockKeyBytes); n++ {
			part.add(&entries[n])
			part.changed = max(part.changed, entries[n].stamp)
		}
		if withLookups {
			s.makeLookup(part, entries[:n])
		}
		if blocks = append(blocks, part); n < len(entries) {
			first = between(&entries[n-1], &entries[n]).sharing(first.key)
		}
		entries = entries[n:]
	}
	return blocks
}

// save syncs the engine and writes BLOCKS. It does not write blocks that have spilled rows. The caller holds writeMu.
func (s *Store) save() error {
	err := s.syncIndex()
	if err == nil && !s.blocksInvalid {
		err = checked.Write(s.config.FS, s.config.path(blocksName), encodeBlocks(s.view.Load()))
	}
	s.unsaved.rows, s.unsaved.bytes, s.saved = 0, 0, s.view.Load().indexed
	return s.fail(err)
}

// syncIndex syncs the engine. The caller holds writeMu.
func (s *Store) syncIndex() error {
	return s.withIndex(func(e engine.Engine) error { return e.Sync(s.mark) })
}
