package rowstore

import (
	"cmp"
	"slices"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/segment"
)

const (
	// An Importer starts a checkpoint after this many compressed bytes or index rows. They limit the time
	// that the last checkpoint takes.
	importUnsyncedBytesMax = 16 << 20
	importRowsMax          = 48 << 10
	// surveyBytesMax limits the memory for the entries whose values Survey has not read yet.
	surveyBytesMax = 32 << 20
)

// Importer fills a store that has no position yet. It makes the checkpoints that are due in the background, one at
// a time. Until Finish, all writes must use the Importer. It is not safe for concurrent use.
type Importer struct {
	store     *Store
	loader    *segment.Loader
	checkRoom func() error
	running   chan error // receives the result of the background checkpoint; nil if there is none
}

// NewImporter returns an Importer for an empty store. It calls checkRoom before each background
// checkpoint, and fails if checkRoom returns an error. Call Wait before closing the store.
func NewImporter(s *Store, checkRoom func() error) *Importer {
	return &Importer{store: s, loader: s.log.NewLoader(), checkRoom: checkRoom}
}

// Import adds a version, under the rules of Store.Append.
func (i *Importer) Import(r engine.Row) error {
	if err := i.store.Append(r); err != nil {
		return err
	}
	return i.maybeCheckpoint()
}

// maybeCheckpoint starts a background checkpoint if one is due.
func (i *Importer) maybeCheckpoint() error {
	s := i.store
	if !s.Full() && s.log.UnmarkedBytes() < importUnsyncedBytesMax && len(s.buffer.all()) < importRowsMax {
		return nil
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

// Get is Store.Get.
func (i *Importer) Get(key []byte, at engine.Stamp) ([]byte, engine.Stamp, error) {
	return i.store.Get(key, at)
}

// Iterate is Store.Iterate.
func (i *Importer) Iterate(opts engine.IterOptions) engine.Iterator {
	return i.store.Iterate(opts)
}

// Survey calls each with the existing rows of a range and the sizes of their values, in no
// particular order. It is faster than Iterate, because a row's value may be nil unless needsValue
// accepts the row's stamp.
func (i *Importer) Survey(opts engine.IterOptions, needsValue func(engine.Stamp) bool, each func(r engine.Row, size int) error) error {
	if err := i.store.Err(); err != nil {
		return err
	}
	it := iterator{entries: i.store.newCursor(opts)}
	defer it.Close()
	var unread []entry
	unreadBytes := 0
	for e := it.entries.next(); e != nil; e = it.entries.next() {
		var err error
		switch {
		case e.size == 0:
		case !needsValue(e.stamp) && len(e.key) <= int(i.store.head):
			err = each(engine.Row{Key: e.key, Stamp: e.stamp}, int(e.size))
		default:
			unread = append(unread, *e)
			if unreadBytes += len(e.key) + entryOverheadBytes; unreadBytes >= surveyBytesMax {
				err = it.readAll(unread, each)
				unread, unreadBytes = unread[:0], 0
			}
		}
		if err != nil {
			return err
		}
	}
	if err := it.Err(); err != nil {
		return err
	}
	return it.readAll(unread, each)
}

// readAll reads rows in the order of the segments, so that neighbors share one read of the file. The
// store must not have been purged.
func (i *iterator) readAll(entries []entry, each func(r engine.Row, size int) error) error {
	slices.SortFunc(entries, func(a, b entry) int { return cmp.Compare(a.seq, b.seq) })
	for _, e := range entries {
		i.row = engine.Row{Key: e.key, Stamp: e.stamp}
		if _, err := i.read(&e); err != nil {
			return err
		}
		if err := each(i.row, int(e.size)); err != nil {
			return err
		}
	}
	return nil
}
