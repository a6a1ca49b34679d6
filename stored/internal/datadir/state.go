package datadir

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cespare/xxhash/v2"

	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// Info describes the state of a store.
type Info struct {
	// Log is the position up to which the store has everything.
	Log            logid.ID
	Index, Stamp   uint64
	Revision       int64
	Compact        int64
	Keys, Rows     int64
	LiveBytes      int64
	HistoryEntries int64
}

// Inspect reads and checks all rows of a store's state. It reports its progress as step.
func Inspect(r engine.Reader, step string, proceed ProceedFunc) (Info, error) {
	state, err := hashState(r, step, proceed)
	return state.info, err
}

// proceedRows is how many rows are read between two calls of a ProceedFunc.
const proceedRows = 4096

// stateHash identifies all rows of a state.
type stateHash struct {
	info     Info
	position engine.Position
	bytes    int64
	hash     uint64
}

// hashState reads a whole state.
func hashState(r engine.Reader, step string, proceed ProceedFunc) (stateHash, error) {
	rows, info, err := stateOf(r)
	if err != nil {
		return stateHash{}, err
	}
	defer rows.Close()
	state, hash := stateHash{position: r.Synced()}, xxhash.New()
	var found Info
	var head, last []byte
	for ; rows.Next(); found.Rows++ {
		if found.Rows%proceedRows == 0 {
			if err := proceed(step, found.Keys, info.Keys); err != nil {
				return state, err
			}
		}
		next := rows.Row()
		if err := found.count(&next, !bytes.Equal(next.Key, last)); err != nil {
			return state, err
		}
		head = binary.AppendUvarint(head[:0], uint64(next.Stamp))
		head = binary.AppendUvarint(binary.AppendUvarint(head, uint64(len(next.Key))), uint64(len(next.Value)))
		hash.Write(head)
		hash.Write(next.Key)
		hash.Write(next.Value)
		state.bytes, last = state.bytes+int64(len(head)+len(next.Key)+len(next.Value)), next.Key
	}
	info.Rows, info.HistoryEntries = found.Rows, found.HistoryEntries
	state.info, state.hash = info, hash.Sum64()
	if err := rows.Err(); err != nil {
		return state, err
	}
	return state, errors.Join(found.matches(&info), proceed(step, info.Keys, info.Keys))
}

// matches compares the keys that were counted with the number that the store has recorded.
func (i *Info) matches(want *Info) error {
	if i.Keys != want.Keys || i.LiveBytes != want.LiveBytes {
		return fmt.Errorf("%w: found %d keys with %d bytes, but the store records %d keys with %d bytes", engine.ErrCorrupt, i.Keys, i.LiveBytes, want.Keys, want.LiveBytes)
	}
	return nil
}

// count checks one row; newest is the one of its key that holds now.
func (i *Info) count(r *engine.Row, newest bool) (err error) {
	switch {
	case len(r.Value) == 0:
	case r.Key[0] == row.PrefixHistory:
		i.HistoryEntries++
		_, err = row.DecodeHistory(r.Value)
	case r.Key[0] == row.PrefixKey:
		if newest {
			i.Keys++
			i.LiveBytes += int64(len(r.Value))
		}
		_, err = kv.Parse(r.Value)
	}
	if err != nil {
		return fmt.Errorf("%w: row %q: %w", engine.ErrCorrupt, r.Key, err)
	}
	return nil
}

// stateOf returns the rows of a store's state at its last checkpoint.
func stateOf(e engine.Reader) (*mvcc.Rows, Info, error) {
	view, floor, err := LoadView(e)
	if err != nil {
		return nil, Info{}, err
	}
	rows := mvcc.NewRows(e, view.Stamp, floor, view.Compact)
	rows.ExpectKeys(view.Keys)
	return rows, InfoOf(&view), nil
}

// InfoOf returns the part of an Info that a view holds.
func InfoOf(v *mvcc.View) Info {
	return Info{Log: v.Log, Index: uint64(v.Log.Index), Stamp: uint64(v.Stamp), Revision: v.Revision, Compact: v.Compact, Keys: v.Keys, LiveBytes: v.LiveBytes}
}

// LoadView returns a store's view at its last checkpoint, and the stamp of its compact revision.
func LoadView(e engine.Reader) (view mvcc.View, floor engine.Stamp, err error) {
	if view, err = mvcc.LoadView(e); err != nil || view.Compact <= mvcc.FirstRevision {
		return view, 0, err
	}
	value, _, err := e.Get(row.HistoryKey(view.Compact), view.Stamp)
	if err != nil {
		return view, 0, fmt.Errorf("history of revision %d: %w", view.Compact, err)
	}
	h, err := row.DecodeHistory(value)
	if err != nil {
		return view, 0, fmt.Errorf("%w: %w", engine.ErrCorrupt, err)
	}
	return view, engine.Stamp(h.Stamp), nil
}
