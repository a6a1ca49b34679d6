package rowstore

import (
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/longkey"
)

// importUnsyncedBytesMax is the size of the rows after which an Importer starts a checkpoint. It
// limits the time that the last sync takes.
const importUnsyncedBytesMax = 16 << 20

// Importer fills a store that has no position yet. It makes the checkpoints that are due in the
// background, one at a time. It is not safe for concurrent use.
type Importer struct {
	engine.Reader
	store     *Store
	checkRoom func() error
	running   chan error // receives the result of the background checkpoint; nil if there is none
}

// NewImporter returns an Importer for an empty store. It calls checkRoom before each background
// checkpoint, and fails if checkRoom returns an error. Call Wait before closing the store.
func NewImporter(s *Store, checkRoom func() error) *Importer {
	return &Importer{Reader: s, store: s, checkRoom: checkRoom}
}

// Import adds a version, under the rules of Store.Append.
func (i *Importer) Import(r engine.Row) error {
	s := i.store
	if err := s.Append(r); err != nil || !s.Full() && s.unsynced < importUnsyncedBytesMax {
		return err
	}
	if err := i.Wait(); err != nil {
		return err
	}
	if err := i.checkRoom(); err != nil {
		return err
	}
	c, err := s.Begin(engine.Position{})
	if err != nil {
		return err
	}
	done := make(chan error, 1)
	i.running = done
	go func() {
		err := c.Sync()
		if err == nil {
			err = c.finish(noRest)
		}
		done <- err
	}()
	return nil
}

// Wait returns when no checkpoint is running.
func (i *Importer) Wait() error {
	if i.running == nil {
		return nil
	}
	err := <-i.running
	i.running = nil
	return err
}

// Flush makes a checkpoint of all rows, without a position.
func (i *Importer) Flush() error { return i.Finish(engine.Position{}) }

// Finish makes a checkpoint of all rows, which amount to pos.
func (i *Importer) Finish(pos engine.Position) error {
	if err := i.Wait(); err != nil {
		return err
	}
	return i.store.Checkpoint(pos)
}

// Survey calls each with the existing rows of a range and the sizes of their values, in no
// particular order. It is faster than Iterate, because a row's value may be nil unless needsValue
// accepts the row's stamp.
func (i *Importer) Survey(opts engine.IterOptions, needsValue func(engine.Stamp) bool, each func(r engine.Row, size int) error) error {
	it := iterator{entries: i.store.newCursor(opts)}
	defer it.Close()
	for e := it.entries.next(); e != nil; e = it.entries.next() {
		if e.size == 0 {
			continue
		}
		it.row = engine.Row{Key: e.key, Stamp: e.stamp}
		if needsValue(e.stamp) || len(e.key) > longkey.HeadBytes {
			if _, err := it.read(e); err != nil { // nothing is purged during an import
				return err
			}
		}
		if err := each(it.row, int(e.size)); err != nil {
			return err
		}
	}
	return it.Err()
}
