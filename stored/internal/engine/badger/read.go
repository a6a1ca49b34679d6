package badger

import (
	"errors"
	"fmt"

	"github.com/dgraph-io/badger/v4"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// Get implements engine.Engine.
func (e *Engine) Get(key []byte, at engine.Stamp) ([]byte, engine.Stamp, error) {
	if err := e.usable(); err != nil {
		return nil, 0, err
	}
	txn := e.db.NewTransactionAt(version(at), false)
	defer txn.Discard()
	var buf [128]byte
	item, err := txn.Get(appendRowKey(buf[:0], key))
	if errors.Is(err, badger.ErrKeyNotFound) {
		return nil, 0, engine.ErrNotFound
	}
	var raw []byte
	if err == nil {
		raw, err = item.ValueCopy(nil)
	}
	if err != nil {
		return nil, 0, fmt.Errorf("badger: get %q: %w", key, err)
	}
	s := stamp(item.Version())
	value, err := e.decode(raw, key, s)
	return value, s, err
}
