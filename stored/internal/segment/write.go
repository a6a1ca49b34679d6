package segment

import (
	"encoding/binary"
	"slices"

	"github.com/quartet-kv/quartet/stored/internal/row"
)

// The methods in this file are for the one writer of a segment.

// openBatch returns the batch that takes the next record, or nil if the next record begins a batch.
func (s *file) openBatch() *batch {
	if len(s.batches) == 0 || s.batches[len(s.batches)-1].done != nil {
		return nil
	}
	return s.batches[len(s.batches)-1]
}

// ensureBatch returns the open batch, which it creates if necessary. The caller holds mu.
func (s *file) ensureBatch() *batch {
	b := s.openBatch()
	if b == nil {
		b = batchPool.Get().(*batch)
		s.batches = append(s.batches, b)
	}
	return b
}

// append adds a record to the open batch. The record can be read immediately.
func (s *file) append(r *Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b := s.ensureBatch()
	if !b.fits(r) {
		b.beginBlock()
		s.noteBlock(r.Seq, headerBytes)
	}
	size := b.add(r)
	s.info.DataBytes += int64(size)
	s.noteRecord(r, size)
}

// appendPacked adds a compressed block to the open batch. plain is the block's uncompressed payload.
func (s *file) appendPacked(stored, plain []byte) (last numbers, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ensureBatch().addPacked(stored, headerBytes+len(plain))
	first, _ := binary.Uvarint(plain)
	s.noteBlock(first, headerBytes+len(plain))
	var r Record
	for d := (decoder{rest: plain}); len(d.rest) > 0; {
		before := len(d.rest)
		if err := d.next(&r); err != nil {
			return last, s.corrupt(s.written, err)
		}
		s.noteRecord(&r, before-len(d.rest))
	}
	return r.numbers(), nil
}

// noteBlock adds an unwritten block to the index. The caller holds mu.
func (s *file) noteBlock(first uint64, plainBytes int) {
	s.blocks = append(s.blocks, blockInfo{seq: first})
	s.unwritten++
	s.info.DataBytes += int64(plainBytes)
}

// noteRecord counts a record of the last block, given its encoded size. The caller holds mu.
func (s *file) noteRecord(r *Record, size int) {
	s.blocks[len(s.blocks)-1].revision = r.Revision
	s.info.Next, s.info.Revision = r.Seq+1, r.Revision
	s.info.Records++
	if r.Kind == row.PrefixHistory {
		s.info.HistoryBytes += int64(size)
	}
}

// writeBatch writes the oldest batch, which must be finished. After an error, its records remain readable.
func (s *file) writeBatch() error {
	b := s.batches[0]
	stored := b.stored()
	if _, err := s.f.WriteAt(stored, s.written); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, block := range b.blocks {
		s.blocks[len(s.blocks)-s.unwritten].offset = s.written
		s.unwritten--
		s.written += int64(block.size)
		s.info.noteCompression(stored[:block.size], block.plainBytes)
		stored = stored[block.size:]
	}
	s.batches = slices.Delete(s.batches, 0, 1)
	b.release()
	return nil
}

// noteCompression records the size and the dictionary of a finished block, which has counted as plainBytes so far.
func (i *Info) noteCompression(block []byte, plainBytes int) {
	saved := int64(plainBytes - len(block))
	i.DataBytes -= saved
	i.SavedBytes += saved
	if id := dictionaryOf(block); id != 0 && !slices.Contains(i.Dictionaries, id) {
		i.Dictionaries = append(i.Dictionaries, id)
	}
}

// seal writes the footer. All batches must have been written.
func (s *file) seal() error {
	footer := appendFooter(nil, s.blocks)
	if _, err := s.f.WriteAt(footer, s.written); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.written += int64(len(footer))
	s.info.FooterBytes = int64(len(footer))
	s.blocks, s.batches = slices.Clone(s.blocks), nil
	return nil
}
