package pebble

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	public "github.com/quartet-kv/quartet/stored/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// rowPrefix begins the keys of all rows.
const rowPrefix = 'r'

var syncedKey = []byte("synced")

// appendKey appends Pebble's key of a version.
func appendKey(b, key []byte, s engine.Stamp) []byte {
	return public.AppendVersion(append(b, rowPrefix), key, s)
}

// Scan implements engine.Engine.
func (e *Engine) Scan(lower, upper []byte, at engine.Stamp, each func(engine.Row) bool) error {
	bounds := &pebble.IterOptions{LowerBound: appendKey(nil, lower, at), UpperBound: []byte{rowPrefix + 1}}
	if upper != nil {
		bounds.UpperBound = appendKey(nil, upper, public.MaxStamp)
	}
	it, err := e.db.NewIter(bounds)
	if err == nil {
		defer it.Close() // it returns the error that scan has returned
		err = scan(it, at, each)
	}
	if err != nil {
		return fmt.Errorf("pebble: scan from %.80q: %w", lower, known(err))
	}
	return nil
}

func scan(it *pebble.Iterator, at engine.Stamp, each func(engine.Row) bool) error {
	for valid := it.First(); valid; {
		key, stamp, err := public.ParseVersion(it.Key()[1:])
		if err != nil {
			return err
		}
		if stamp > at {
			valid = it.SeekGE(appendKey(nil, key, at))
			continue
		}
		value, err := it.ValueAndErr()
		if err != nil || !each(engine.Row{Key: key, Value: value, Stamp: stamp}) {
			return err
		}
		valid = it.Next()
	}
	return it.Error()
}
