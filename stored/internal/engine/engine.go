package engine

import (
	"errors"

	"github.com/quartet-kv/quartet/services/logid"
)

// Errors of every engine. They are wrapped with the operation; test with
// errors.Is.
var (
	// ErrNotFound is returned by Get when the key has no version at or below
	// the stamp.
	ErrNotFound = errors.New("engine: not found")
	// ErrCorrupt is returned by reads and Open that met bytes which are not what
	// was written.
	ErrCorrupt = errors.New("engine: corrupt")
	// ErrPoisoned is returned by everything after a Commit, Purge or Sync
	// failed: what is durable is unknown, so the process must stop.
	ErrPoisoned = errors.New("engine: unusable after an earlier failure")
	// ErrClosed is returned by everything after Close.
	ErrClosed = errors.New("engine: closed")
	// ErrTooLarge is returned by Commit for a row beyond KeyBytesMax or
	// ValueBytesMax; nothing of that Commit is written and the engine is sound.
	ErrTooLarge = errors.New("engine: row too large")
)

// Limits of one row. Package longkey lifts that of keys, which Badger sets.
const (
	KeyBytesMax   = 62 << 10
	ValueBytesMax = 64 << 10
)

// Stamp is the store's own clock: the number of commands applied, the same on
// every store. Every row is written at the stamp of its command.
type Stamp uint64

// Position is where a store stands: the log entry applied last, and the stamp
// of its last command. The zero Position is an empty store.
type Position struct {
	Log   logid.ID
	Stamp Stamp
}

// Row is one version of one key. What a deleted key looks like is the caller's
// business: a tombstone is an ordinary value.
type Row struct {
	Key   []byte
	Value []byte
	Stamp Stamp
}

// Rows returns the rows of a whole store in runs. They are ordered by key, and the newest version of
// a key comes first. io.EOF follows the last run. The caller may keep the rows.
type Rows func() ([]Row, error)

// Version names a Row that is to be purged together with all older versions of its key.
type Version struct {
	Key   []byte
	Stamp Stamp
}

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
	// KeysOnly allows the reader to leave Row.Value nil. Engines ignore it.
	KeysOnly bool
}

// Reader reads rows. Engines and rowstore.Store implement it.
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

// Engine is a durable multi-version map of rows. See the package comment for
// the promises; enginetest is the suite that every engine passes.
//
// Any goroutine may call Get, Iterate, Synced and Sizes. Calls of Commit must not overlap, nor may
// calls of Sync or calls of Purge.
type Engine interface {
	Reader

	// Commit writes rows, all readable when it returns, and notes that the
	// store now stands at pos, which never goes back. Rows may be of many
	// stamps in any order, older than those of earlier Commits too, each version at most once; writing a version again
	// in a later Commit replaces it. Durability is
	// Sync's business. Commit keeps no reference to the slices' bytes after it
	// returned. It blocks while the engine has no room (that bounds memory).
	Commit(pos Position, rows []Row) error

	// Sync makes everything up to the position it returns survive a power cut:
	// the position of the last Commit that returned before Sync was called, or
	// of a later one.
	Sync() (Position, error)

	// Purge removes each named version and all older versions of its key. A read
	// at a stamp below a named version may still return the older ones. The engine
	// may also drop any version that a newer one at or below floor supersedes, so
	// the caller must not read below the highest floor that it has passed. If the
	// floor or a named version exceeds Synced().Stamp, Purge returns an error and
	// removes nothing. Space comes back in the background. A crash may undo a purge
	// that was not synced; purging again is harmless.
	Purge(floor Stamp, versions []Version) error

	// Failed is closed when the engine begins to refuse every call, which background work can
	// cause. Any call then returns the reason. It is nil for an engine that cannot fail.
	Failed() <-chan struct{}

	// Sizes is what the engine occupies, at a cost that allows asking every
	// second.
	Sizes() Sizes

	// Close stops the engine's goroutines without a Sync. All other calls must have returned, and
	// all iterators must be closed.
	Close() error
}

// Reclaimer is an Engine that can be told to give back the space of purged
// versions now, which it otherwise does in its own time.
type Reclaimer interface {
	// Reclaim returns when that is done, or at once if it is under way.
	Reclaim() error
}

// Reclaim calls that of a Reclaimer, and does nothing for another engine.
func Reclaim(e Engine) error {
	if r, ok := e.(Reclaimer); ok {
		return r.Reclaim()
	}
	return nil
}

// Sizes in bytes.
type Sizes struct {
	// Disk is what the files occupy.
	Disk int64
	// Live is a row store's estimate of the rows that can still be read. Engines leave it 0.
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
