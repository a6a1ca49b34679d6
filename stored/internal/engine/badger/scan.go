package badger

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/dgraph-io/badger/v4"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// purgedStepsMax is how many purged versions of a key a scan passes one by one. It then seeks
// the next key, which costs about as much as that many steps.
const purgedStepsMax = 16

// Scan implements engine.Engine.
func (e *Engine) Scan(lower, upper []byte, at engine.Stamp, each func(engine.Row) bool) error {
	err := e.use(func() error {
		txn := e.db.NewTransactionAt(version(at), false)
		defer txn.Discard()
		s := scan{e: e, each: each}
		if n := len(lower); len(upper) == n+1 && upper[n] == 0 && bytes.HasPrefix(upper, lower) {
			return s.oneKey(txn, lower, upper)
		}
		return s.iterate(txn, lower, upper)
	})
	if err != nil {
		return fmt.Errorf("badger: scan from %.80q: %w", lower, err)
	}
	return nil
}

// scan is one call of Scan.
type scan struct {
	e       *Engine
	each    func(engine.Row) bool
	stopped bool // each has returned false
}

// oneKey reads the first version with Get, which uses the bloom filters and is cheaper than an iterator.
func (s *scan) oneKey(txn *badger.Txn, key, upper []byte) error {
	item, err := txn.Get(appendRowKey(nil, key))
	if errors.Is(err, badger.ErrKeyNotFound) {
		return nil
	}
	if err == nil {
		err = s.yield(item)
	}
	if err != nil || s.stopped {
		return err
	}
	// A concurrent Write may add a version before the one that was returned.
	each, first := s.each, stamp(item.Version())
	s.each = func(r engine.Row) bool { return r.Stamp >= first || each(r) }
	return s.iterate(txn, key, upper)
}

func (s *scan) iterate(txn *badger.Txn, lower, upper []byte) error {
	// Prefetching values would start a goroutine for each. The prefix excludes the tables without such keys.
	it := txn.NewIterator(badger.IteratorOptions{AllVersions: true, Prefix: appendRowKey(nil, shared(lower, upper))})
	defer it.Close()
	var purged []byte // the key whose remaining versions a delete marker hides
	skipped := 0      // how many of these versions the scan has passed
	for it.Seek(appendRowKey(nil, lower)); it.Valid(); {
		switch item := it.Item(); {
		case upper != nil && bytes.Compare(item.Key()[1:], upper) >= 0:
			return nil
		case bytes.Equal(item.Key(), purged):
			skipped++
		case item.IsDeletedOrExpired():
			purged, skipped = item.KeyCopy(purged), 1
		default:
			if err := s.yield(item); err != nil || s.stopped {
				return err
			}
		}
		if skipped > purgedStepsMax {
			skipped = 0
			it.Seek(append(purged, 0))
		} else {
			it.Next()
		}
	}
	return nil
}

// yield verifies an item and passes it to the caller.
func (s *scan) yield(item *badger.Item) error {
	return item.Value(func(raw []byte) (err error) {
		r := engine.Row{Key: item.Key()[1:], Stamp: stamp(item.Version())}
		if r.Value, err = s.e.decode(raw, r.Key, r.Stamp); err == nil {
			s.stopped = !s.each(r)
		}
		return err
	})
}

// shared returns the prefix of all keys in [lower, upper).
func shared(lower, upper []byte) []byte {
	n := 0
	for n < len(lower) && n < len(upper) && lower[n] == upper[n] {
		n++
	}
	return lower[:n]
}
