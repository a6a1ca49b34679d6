package engine

import (
	"errors"
	"log/slog"
	"math"
)

// ErrCorrupt means that stored bytes differ from those that were written. An engine wraps it in its
// own error, and the store then rebuilds the index.
var ErrCorrupt = errors.New("engine: corrupt")

// The limits of a row. The store shortens longer keys before an engine sees them.
const (
	KeyBytesMax   = 4 << 10
	ValueBytesMax = 256
)

// Stamp tells the versions of a key apart. It is the number of commands that the store had applied when it
// wrote the version. The stamp of a row is below MaxStamp, and may be 0.
type Stamp uint64

// MaxStamp is above the stamp of every row.
const MaxStamp Stamp = math.MaxUint64

// Row is one version of one key.
type Row struct {
	Key   []byte
	Value []byte
	Stamp Stamp
}

// Version identifies a row.
type Version struct {
	Key   []byte
	Stamp Stamp
}

// Engine is an ordered map from versions to values. It must not change its arguments, nor keep their
// memory after a call has returned.
type Engine interface {
	// Write adds rows, which every later Scan returns. It need not be atomic or durable. The rows are
	// distinct versions, at most a few thousand, and their stamps may be lower than those of earlier calls.
	// A row replaces an existing one with the same key and stamp. Write should block rather than let its
	// buffers grow without a limit.
	Write(rows []Row) error

	// Scan calls each with every row whose key is in [lower, upper) and whose stamp is at most at, until
	// each returns false. A nil upper is no bound, and otherwise lower is less than upper. A bound need not be a
	// valid key. The rows come in key order, with the highest stamp of a key first. Their memory need be
	// valid only until each returns. Scan may or may not see the changes of a concurrent Write or Purge.
	//
	// Most scans read a few hundred rows. To find an old version, the store scans from a key to that
	// key plus a zero byte, and stops at the first row.
	Scan(lower, upper []byte, at Stamp, each func(Row) bool) error

	// Purge removes, for each given version, all rows of its key at or below its stamp. There may be none.
	// Only a Scan whose stamp is below the given one may still return such rows. The store never writes these
	// rows again. Purge need not be durable, and may free the disk space later.
	//
	// The rows of one key must disappear together, or from the lowest stamp upwards. A crash or a concurrent
	// Scan could otherwise reveal a value without the row that deleted it, which costs a rebuild.
	Purge(versions []Version) error

	// Sync makes the changes of all calls that have returned survive a power failure. It also stores mark,
	// which must not become durable before these changes. The mark has no meaning to the engine.
	Sync(mark uint64) error

	// Synced returns the mark of the last Sync, also after a restart, or 0 if there was none. The store
	// uses the mark to detect that old files have replaced the index.
	Synced() uint64

	// Size returns the bytes that the engine occupies on disk, and may leave out free space that it will reuse.
	// The result is part of the database size that the store reports, but not of the space quota. Every
	// status request calls Size, so it should be fast.
	Size() int64

	// Close releases the files and stops all goroutines. It need not sync.
	Close() error
}

// Reclaimer is an optional interface of an Engine that can free the disk space of purged rows on request.
type Reclaimer interface {
	// Reclaim frees the space of purged rows, and changes no other row. A few MiB may remain, and the engine
	// may delete its old files later. The store calls Reclaim for a defragmentation, and when Size is far above
	// the size of the rows.
	Reclaim() error
}

// Config is what the store passes to an engine that it opens.
type Config struct {
	// Dir is the engine's own directory. It exists, and is empty for a new index. The store may rename or
	// copy the directory while the engine is closed.
	Dir string
	// Options are the values of --engine-option NAME=VALUE, which Driver.CheckOptions has accepted.
	Options map[string]string
	// SmallProfile is true if memory is scarce. The buffers and caches of an engine should then take about
	// 16 MiB, and otherwise about 32 MiB. The profile and the options can change at every start.
	SmallProfile bool
	// Log is the store's logger. It is never nil.
	Log *slog.Logger
	// Fail reports that background work has failed, and that the engine is unusable. The store then closes
	// the engine. Fail is never nil and does not block. Any goroutine may call it, any number of times.
	Fail func(error)
}

// Driver describes one kind of engine.
type Driver struct {
	// Open opens the engine in a directory, or creates an empty one there.
	Open func(Config) (Engine, error)
	// CheckOptions returns an error for an unknown option or a wrong value. It runs before any file is
	// touched, whereas an error of Open costs a rebuild. If it is nil, the engine has no options.
	CheckOptions func(options map[string]string) error
}
