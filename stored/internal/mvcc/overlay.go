package mvcc

import (
	"bytes"

	"github.com/quartet-kv/quartet/services/keyspace"
)

// Overlay walks base with changes laid over it: over is in key order, and one
// with Version 0 hides the key.
func Overlay(base func(each func(*keyspace.Item) bool) error, over []keyspace.Item, each func(*keyspace.Item) bool) error {
	stopped := false
	emit := func(it *keyspace.Item) bool {
		stopped = it.Exists() && !each(it)
		return !stopped
	}
	err := base(func(it *keyspace.Item) bool {
		for len(over) > 0 {
			order := bytes.Compare(over[0].Key, it.Key)
			if order > 0 {
				break
			}
			changed := &over[0]
			over = over[1:]
			if !emit(changed) {
				return false
			}
			if order == 0 {
				return true
			}
		}
		return emit(it)
	})
	if err != nil {
		return err
	}
	for i := 0; i < len(over) && !stopped; i++ {
		emit(&over[i])
	}
	return nil
}

// Within tells whether key is in [lo, hi); a nil hi is no bound.
func Within(key, lo, hi []byte) bool {
	return bytes.Compare(key, lo) >= 0 && (hi == nil || bytes.Compare(key, hi) < 0)
}
