package rowstore

import (
	"fmt"

	"github.com/quartet-kv/quartet/stored/internal/checked"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/segment"
)

// spillBuffers is the memory of the write buffer at which Spill empties it, in units of Config.BufferBytes.
const spillBuffers = 4

// spilledBlocks is the content of BLOCKS from a spill until the next checkpoint.
const spilledBlocks = "spilled"

// ErrSpilled is returned by Open if the store stopped between a spill and the next checkpoint. It wraps
// ErrIndex, because the index must be rebuilt.
var ErrSpilled = fmt.Errorf("%w: the store stopped while it applied a large delete", ErrIndex)

// Spill moves the write buffer into the engine if the buffer is far beyond its size. It bounds the memory of a
// command that appends any number of rows, because no checkpoint can begin within a command. Spill first waits
// for the running checkpoint, and must be called by the goroutine that appends.
//
// After a spill the engine refers to records that a crash takes back. Spill therefore invalidates BLOCKS, and
// the next checkpoint writes that file again.
func (s *Store) Spill() error {
	if s.buffer.memory < spillBuffers*s.config.BufferBytes {
		return nil
	}
	if s.checkpointed != nil {
		select {
		case <-s.checkpointed:
		case <-s.failed:
		}
	}
	if err := s.invalidateBlocks(); err != nil {
		return err
	}
	s.spilled = true
	b := s.replaceBuffer()
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	return s.moveToIndex(b, s.next, noRest) // the mark stays at the records that are synced
}

// invalidateBlocks makes Open return ErrSpilled until the next checkpoint has finished.
func (s *Store) invalidateBlocks() error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	if err := s.Err(); err != nil || s.blocksInvalid {
		return err
	}
	s.blocksInvalid = true
	return s.fail(checked.Write(s.config.FS, s.config.path(blocksName), []byte(spilledBlocks)))
}

// Appended is a place in the sequence of all appended rows.
type Appended uint64

// End returns the place after the last row that was appended. It must be called by the goroutine that appends.
func (s *Store) End() Appended { return Appended(s.next) }

// Reread calls each with the rows that were appended between two places, in that order, until it returns
// false. No checkpoint may have begun since the first place. A row's value is valid only during the call.
func (s *Store) Reread(from, to Appended, each func(engine.Row) bool) error {
	reader := s.takeReader()
	defer s.returnReader(reader)
	for seq := uint64(from); seq < uint64(to); seq++ {
		var r segment.Record
		if err := reader.Read(seq, &r); err != nil {
			return s.Report(err)
		}
		if !each(engine.Row{Key: keyOf(&r), Value: r.Value, Stamp: engine.Stamp(r.Stamp)}) {
			break
		}
	}
	return nil
}
