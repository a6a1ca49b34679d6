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
	var buf [128]byte
	item, err := e.find(appendRowKey(buf[:0], key), version(at))
	if err != nil {
		return nil, 0, err
	}
	s := stamp(item.Version())
	value, err := e.value(item, key, s)
	// What Badger says is only so if it met no bad block on the way.
	if bad := e.usable(); bad != nil {
		return nil, 0, bad
	}
	if err != nil {
		return nil, 0, err
	}
	return value, s, nil
}

// find returns the newest version of one of Badger's keys.
func (e *Engine) find(key []byte, version uint64) (*badger.Item, error) {
	txn := e.db.NewTransactionAt(version, false)
	defer txn.Discard()
	item, err := txn.Get(key)
	switch {
	case errors.Is(err, badger.ErrKeyNotFound):
		if bad := e.usable(); bad != nil {
			return nil, bad
		}
		return nil, engine.ErrNotFound
	case err != nil:
		return nil, fmt.Errorf("badger: get: %w", err)
	}
	return item, nil
}

// value reads and verifies a row's value.
func (e *Engine) value(item *badger.Item, key []byte, s engine.Stamp) ([]byte, error) {
	raw, err := item.ValueCopy(nil)
	if err != nil {
		return nil, fmt.Errorf("badger: read %q@%d: %w", key, s, err)
	}
	return e.decode(raw, key, s)
}

// decode verifies one of Badger's values and returns the row's value, which may be a part of raw.
func (e *Engine) decode(raw, key []byte, s engine.Stamp) ([]byte, error) {
	kind, body, err := splitValue(raw, key, s)
	if err != nil || kind == kindInline {
		return body, err
	}
	return e.readApart(body, key, s)
}
