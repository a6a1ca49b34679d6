package engine

import (
	"errors"

	"github.com/quartet-kv/quartet/services/lib/logid"
	public "github.com/quartet-kv/quartet/stored/engine"
)

// The types that engines share with the store.
type (
	Engine    = public.Engine
	Reclaimer = public.Reclaimer
	Stamp     = public.Stamp
	Row       = public.Row
	Version   = public.Version
)

// Errors of the row store and its files. They are wrapped with the operation.
var (
	// ErrNotFound means that a key has no version at or below the stamp.
	ErrNotFound = errors.New("engine: not found")
	// ErrCorrupt means that stored bytes differ from those that were written.
	ErrCorrupt = public.ErrCorrupt
	// ErrPoisoned means that a write has failed, so that it is unknown what is durable.
	ErrPoisoned = errors.New("engine: unusable after an earlier failure")
	// ErrClosed is returned by every call after Close.
	ErrClosed = errors.New("engine: closed")
)

// Position is where a store stands: the log entry applied last, and the stamp
// of its last command. The zero Position is an empty store.
type Position struct {
	Log   logid.ID
	Stamp Stamp
}

// Rows returns the rows of a whole store in runs. They are ordered by key, and the newest version of
// a key comes first. io.EOF follows the last run. The caller may keep the rows.
type Rows func() ([]Row, error)

// IterOptions says what to iterate. The zero value with At set walks every key.
type IterOptions struct {
	// Lower and Upper bound the keys: [Lower, Upper). A nil Upper is no bound.
	Lower, Upper []byte
	// At hides all versions above it.
	At Stamp
	// AllVersions yields each version at or below At, newest first within a
	// key, instead of the newest one only. Versions that the floor of a Purge
	// made obsolete may still be among them, even if they were named.
	AllVersions bool
	// KeysOnly allows the reader to leave Row.Value nil.
	KeysOnly bool
}

// Reader reads rows. rowstore.Store and format1.Store implement it.
type Reader interface {
	// Get returns the newest version of key at or below at, and its stamp. The
	// value is the caller's to keep and not to change. ErrNotFound if none.
	Get(key []byte, at Stamp) (value []byte, stamp Stamp, err error)

	// Iterate walks versions as they were at opts.At; rows committed above At
	// meanwhile never show. It holds resources until closed.
	Iterate(opts IterOptions) Iterator

	// Synced is the position of the last Sync, of this or an earlier life:
	// where replay starts after Open. Rows above it may be there, with holes.
	Synced() Position
}

// Sizes in bytes.
type Sizes struct {
	// Disk is what the files occupy.
	Disk int64
	// Live is a row store's estimate of the rows that can still be read.
	Live int64
}

// Iterator walks rows in key order. The usual loop:
//
//	it := e.Iterate(opts)
//	defer it.Close()
//	for it.Next() {
//		use(it.Row())
//	}
//	return it.Err()
//
// An iterator is used by one goroutine.
type Iterator interface {
	// Next moves to the next row, or returns false at the end or on an error.
	Next() bool
	// Row is the current row. Its bytes are the caller's to keep and not to
	// change.
	Row() Row
	// Err is what stopped the iterator, nil at the end of its range. A loop
	// that does not ask for it may take half a range for the whole.
	Err() error
	Close()
}
