package badger

import (
	"bytes"
	"fmt"

	"github.com/dgraph-io/badger/v4"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// purgedStepsMax is how many purged versions of a key an iterator passes one by one. It then seeks
// the next key, which costs about as much as that many steps.
const purgedStepsMax = 16

// keptBytes is the size of the allocations that hold the rows of an iterator.
const keptBytes = 4 << 10

// iterator walks the rows of one of Badger's.
type iterator struct {
	e       *Engine
	opts    engine.IterOptions
	txn     *badger.Txn
	it      *badger.Iterator
	row     engine.Row
	err     error
	started bool
	// purged is the key whose remaining versions a delete marker hides, and skipped is how many of
	// them the iterator has passed.
	purged  []byte
	skipped int
	kept    []byte // the memory of the last rows
}

// Iterate implements engine.Engine.
func (e *Engine) Iterate(opts engine.IterOptions) engine.Iterator {
	i := &iterator{e: e, opts: opts}
	if i.err = e.usable(); i.err != nil {
		return i
	}
	i.txn = e.db.NewTransactionAt(version(opts.At), false)
	o := badger.IteratorOptions{
		// Values are in the tables; prefetching starts a goroutine for each.
		PrefetchValues: false,
		AllVersions:    opts.AllVersions,
		// Tables without such keys are left out.
		Prefix: appendRowKey(nil, shared(opts.Lower, opts.Upper)),
	}
	i.it = i.txn.NewIterator(o)
	return i
}

// shared is what all keys of [lower, upper) begin with.
func shared(lower, upper []byte) []byte {
	n := 0
	for n < len(lower) && n < len(upper) && lower[n] == upper[n] {
		n++
	}
	return lower[:n]
}

// Next implements engine.Iterator.
func (i *iterator) Next() bool {
	if i.err != nil || i.it == nil {
		return false
	}
	if i.err = i.e.usable(); i.err != nil {
		return false
	}
	for {
		if i.err = i.step(); i.err != nil {
			return false
		}
		if !i.it.Valid() {
			return false
		}
		item := i.it.Item()
		key := item.Key()[1:]
		if i.opts.Upper != nil && bytes.Compare(key, i.opts.Upper) >= 0 {
			return false
		}
		if i.skipped > 0 && bytes.Equal(item.Key(), i.purged) {
			i.skipped++
			continue
		}
		if i.skipped = 0; item.IsDeletedOrExpired() { // only among all versions
			i.purged, i.skipped = item.KeyCopy(i.purged), 1
			continue
		}
		return i.take(item, key)
	}
}

// step advances Badger's iterator, which panics on some corrupt blocks.
func (i *iterator) step() (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = i.e.poison(fmt.Errorf("badger: read a table: %v: %w", p, engine.ErrCorrupt))
		}
	}()
	i.advance()
	return nil
}

func (i *iterator) advance() {
	if i.skipped > purgedStepsMax {
		i.skipped = 0
		i.it.Seek(append(i.purged, 0))
		return
	}
	if i.started {
		i.it.Next()
		return
	}
	i.started = true
	i.it.Seek(appendRowKey(nil, i.opts.Lower))
}

// take makes the item the current row, unless there is an error.
func (i *iterator) take(item *badger.Item, key []byte) bool {
	i.row = engine.Row{Key: i.keep(key), Stamp: stamp(item.Version())}
	if i.err = item.Value(i.takeValue); i.err != nil {
		i.err = fmt.Errorf("badger: read %q@%d: %w", key, i.row.Stamp, i.err)
	}
	return i.err == nil
}

func (i *iterator) takeValue(raw []byte) (err error) {
	i.row.Value, err = i.e.decode(i.keep(raw), i.row.Key, i.row.Stamp)
	return err
}

// keep copies bytes that Badger reuses. Many short copies share one allocation.
func (i *iterator) keep(b []byte) []byte {
	if len(b) > cap(i.kept)-len(i.kept) {
		i.kept = make([]byte, 0, max(len(b), keptBytes))
	}
	start := len(i.kept)
	i.kept = append(i.kept, b...)
	return i.kept[start:len(i.kept):len(i.kept)]
}

// Row implements engine.Iterator.
func (i *iterator) Row() engine.Row { return i.row }

// Err implements engine.Iterator.
func (i *iterator) Err() error { return i.err }

// Close implements engine.Iterator.
func (i *iterator) Close() {
	if i.it == nil {
		return
	}
	i.it.Close()
	i.txn.Discard()
	i.it = nil
}
