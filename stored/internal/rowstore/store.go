package rowstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"os"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/stored/internal/checked"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/longkey"
	"github.com/quartet-kv/quartet/stored/internal/segment"
)

var (
	// ErrIndex means that the index does not match the segments and must be rebuilt.
	ErrIndex = errors.New("the index is corrupt")
	// ErrPurged is returned by a read below the floor of a purge. It is etcd's error for that case.
	ErrPurged = rpctypes.ErrGRPCCompacted
)

// StaleError means that the index knows records which the manifest of the segments does not list. The
// manifest has therefore lost updates. The error wraps engine.ErrCorrupt.
type StaleError struct {
	// Position is the position in the manifest.
	Position engine.Position
	// Listed and Indexed are the numbers of records in the manifest and in the index.
	Listed, Indexed uint64
}

func (e *StaleError) Error() string {
	return fmt.Sprintf("the manifest of the segments is older than the index: it lists %d of %d records", e.Listed, e.Indexed)
}

// Unwrap returns engine.ErrCorrupt.
func (e *StaleError) Unwrap() error { return engine.ErrCorrupt }

const (
	segmentsDir = "segments"
	indexDir    = "index"
	// rebuildName exists from DropIndex until the index has all records.
	rebuildName = "REBUILD"

	defaultBufferBytes = 4 << 20
	defaultLookupBytes = 64 << 20
	defaultBlockRows   = 128
)

// Config describes a Store. Sizes that are 0 select defaults.
type Config struct {
	FS  vfs.FS
	Dir string
	// IndexDir, if not empty, holds the files of the index in place of Dir. DropIndex prepares such a directory.
	IndexDir string
	// OpenIndex opens or creates the engine in a directory. The engine reports failures of its background work to fail.
	OpenIndex func(dir string, fail func(error)) (engine.Engine, error)

	// BufferBytes is the size of the write buffer at which Full returns true.
	BufferBytes int64
	// LookupBytes limits the lookup tables and the block cache. Beyond it, a point read may have to verify a block.
	LookupBytes int64
	// SegmentBytes is the uncompressed size of a segment.
	SegmentBytes int64
	// BlockRows is the number of versions in a new block. A block is split at twice that number.
	BlockRows int
}

// path returns the path of the segments, or of a file of the index.
func (c *Config) path(name string) string {
	if name == segmentsDir {
		return c.FS.PathJoin(c.Dir, name)
	}
	return c.FS.PathJoin(cmp.Or(c.IndexDir, c.Dir), name)
}

func (c *Config) openIndex(dir string, fail func(error)) (e engine.Engine, err error) {
	err = engine.Protect(func() error {
		e, err = c.OpenIndex(dir, fail)
		return err
	})
	return e, err
}

// Store is an open directory.
type Store struct {
	config Config
	log    *segment.Log
	head   longkey.Head // that of the views
	seed   maphash.Seed // of the hashes in write buffers and lookup tables

	// indexMu is held for reading by every call of the engine, and for writing by Close.
	indexMu   sync.RWMutex
	index     engine.Engine
	iterators atomic.Int64
	batching  atomic.Int64 // the open iterators that read ahead

	viewMu sync.Mutex // serializes changes of view
	view   atomic.Pointer[view]
	synced atomic.Pointer[engine.Position]
	floors atomic.Pointer[floors] // the highest floors of any block

	// Owned by the goroutine that appends.
	buffer       *buffer
	unsynced     int64
	next         uint64        // the sequence number of the next record
	spilled      bool          // since the last Begin
	checkpointed chan struct{} // closed when the last checkpoint that has begun is finished

	// writeMu is held while the blocks or the engine change. It guards the fields below.
	writeMu filesys.Mutex
	mark    uint64 // for the engine's next Sync: the sequence number up to which it has the synced records
	unsaved struct{ rows, bytes int64 }
	saved   uint64 // the sequence number up to which BLOCKS has the records
	// blocksInvalid is true from a spill until the next checkpoint.
	blocksInvalid bool
	closed        bool

	purgeMu filesys.Mutex // serializes the purges and Collect, and guards bookkeepingEnd
	// bookkeepingEnd is above the sequence numbers of the records that PurgeBookkeeping has purged.
	bookkeepingEnd uint64

	readers     sync.Pool // of *segment.Reader
	cache       blockCache
	lookupBytes atomic.Int64
	evicting    sync.Mutex

	failure atomic.Pointer[error]
	failed  chan struct{}
}

var _ engine.Reader = (*Store)(nil)

// Exists reports whether dir has data format 2 or later. It is also true if dir cannot be read, so that callers do not
// treat an intact store as removed or as one of format 1.
func Exists(disk vfs.FS, dir string) bool {
	for _, name := range []string{segmentsDir, indexDir, blocksName} {
		_, err := disk.Stat(disk.PathJoin(dir, name))
		if err == nil || errors.Is(err, os.ErrPermission) || errors.Is(err, syscall.EIO) {
			return true
		}
	}
	return false
}

// HasSegments reports whether dir has the segments of a store.
func HasSegments(disk vfs.FS, dir string) bool {
	_, err := disk.Stat(disk.PathJoin(dir, segmentsDir))
	return err == nil
}

// Create makes an empty store in dir. It is not atomic, so the caller renames dir afterwards.
func Create(disk vfs.FS, dir string) error {
	if err := segment.Create(disk, disk.PathJoin(dir, segmentsDir)); err != nil {
		return err
	}
	return DropIndex(disk, dir)
}

// DropIndex replaces the index of a closed store with an empty one. The next Replay rebuilds it.
func DropIndex(disk vfs.FS, dir string) error {
	// Without BLOCKS, Open refuses an index that is partly removed.
	if err := disk.RemoveAll(disk.PathJoin(dir, blocksName)); err != nil {
		return err
	}
	if err := durable.SyncDirIn(disk, dir); err != nil {
		return err
	}
	if err := disk.RemoveAll(disk.PathJoin(dir, indexDir)); err != nil {
		return err
	}
	if err := durable.SyncDirIn(disk, dir); err != nil {
		return err
	}
	if err := checked.Write(disk, disk.PathJoin(dir, rebuildName), []byte(rebuildName)); err != nil {
		return err
	}
	return checked.Write(disk, disk.PathJoin(dir, blocksName), encodeBlocks(emptyView()))
}

// Open opens a store at its last checkpoint. The caller must call Replay before anything else
// except Backlog and Close.
func Open(c Config) (*Store, error) {
	log, err := segment.Open(c.FS, c.path(segmentsDir), cmp.Or(c.SegmentBytes, segment.DefaultBytes))
	if err != nil {
		return nil, err
	}
	s, err := openOn(c, log)
	if err != nil {
		return nil, errors.Join(err, log.Close())
	}
	return s, nil
}

// openOn opens the index for a log. After an error, the log is still open.
func openOn(c Config, log *segment.Log) (*Store, error) {
	c.BufferBytes = cmp.Or(c.BufferBytes, defaultBufferBytes)
	c.LookupBytes = cmp.Or(c.LookupBytes, defaultLookupBytes)
	c.BlockRows = cmp.Or(c.BlockRows, defaultBlockRows)
	c.SegmentBytes = cmp.Or(c.SegmentBytes, segment.DefaultBytes)
	s := &Store{config: c, log: log, seed: maphash.MakeSeed(), failed: make(chan struct{})}
	s.buffer = newBuffer(s.seed)
	s.cache.blocks = make(map[*lookup]verifiedBlock)
	if err := s.openIndex(); err != nil {
		return nil, err
	}
	pos := log.Synced().Position
	s.synced.Store(&pos)
	s.next = log.Synced().Next
	return s, nil
}

// openIndex opens BLOCKS and the engine, and compares both with the manifest. The index is derived
// data, so any failure to read it is ErrIndex. The exception is a full disk, which a rebuild cannot cure.
func (s *Store) openIndex() error {
	unreadable := func(err error) error {
		if errors.Is(err, syscall.ENOSPC) || errors.Is(err, ErrIndex) {
			return err
		}
		return fmt.Errorf("%w: %s", ErrIndex, err.Error())
	}
	v, err := readBlocks(s.config.FS, s.config.path(blocksName))
	if err != nil {
		return unreadable(err)
	}
	if err := s.checkManifest(v); err != nil {
		return err
	}
	e, err := s.config.openIndex(s.config.path(indexDir), func(err error) { _ = s.fail(asIndexError(err)) })
	if err != nil {
		return unreadable(err)
	}
	if s.mark = e.Synced(); s.mark < v.indexed {
		return errors.Join(fmt.Errorf("%w: it has %d of %d synced records", ErrIndex, s.mark, v.indexed), asIndexError(engine.Protect(e.Close)))
	}
	s.index, s.saved, s.head = e, v.indexed, v.head
	v.buffers = []*buffer{s.buffer}
	s.view.Store(v)
	var highest floors
	for _, b := range v.blocks {
		highest = highest.raisedTo(b.floors)
	}
	s.floors.Store(&highest)
	if highest.bookkeeping > highest.keys {
		s.bookkeepingEnd = v.indexed
	}
	return nil
}

// asIndexError turns corruption that the engine reports into ErrIndex.
func asIndexError(err error) error {
	if errors.Is(err, engine.ErrCorrupt) {
		return fmt.Errorf("%w: %s", ErrIndex, err.Error())
	}
	return err
}

// withIndex calls the engine, unless the store is closed or has failed. A panic of the engine becomes ErrIndex.
func (s *Store) withIndex(call func(engine.Engine) error) error {
	s.indexMu.RLock()
	defer s.indexMu.RUnlock()
	if err := s.Err(); err != nil {
		return err
	}
	return asIndexError(engine.Protect(func() error { return call(s.index) }))
}

// Err returns the reason why the store is unusable, or nil.
func (s *Store) Err() error {
	if err := s.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// fail makes the store unusable, unless err is nil. It returns the first reason.
func (s *Store) fail(err error) error {
	if err == nil {
		return nil
	}
	return s.failWith(&err)
}

func (s *Store) failWith(err *error) error {
	if s.failure.CompareAndSwap(nil, err) {
		close(s.failed)
	}
	return s.Err()
}

// Report makes the store unusable if err shows corruption or a failed write. It returns err.
func (s *Store) Report(err error) error {
	if err != nil && (errors.Is(err, engine.ErrCorrupt) || errors.Is(err, ErrIndex) || errors.Is(err, engine.ErrPoisoned)) {
		_ = s.fail(err)
	}
	return err
}

// Watch returns the reason when the store becomes unusable, or nil when ctx ends.
func (s *Store) Watch(ctx context.Context) error {
	select {
	case <-s.failed:
		return s.Err()
	case <-ctx.Done():
		return nil
	}
}

// Synced returns the position of the last checkpoint.
func (s *Store) Synced() engine.Position { return *s.synced.Load() }

// Sizes returns the size of all files, and estimates the uncompressed size of the rows that can still be read.
func (s *Store) Sizes() engine.Sizes {
	return engine.Sizes{Disk: s.segmentBytes() + s.log.DictionaryBytes() + s.indexBytes(), Live: min(s.plainBytes(0), s.liveBytes(0))}
}

func (s *Store) segmentBytes() (bytes int64) {
	for _, info := range s.log.Segments() {
		bytes += info.Bytes()
	}
	return bytes
}

func (s *Store) indexBytes() (bytes int64) {
	_ = s.withIndex(func(e engine.Engine) error { // an unusable store reports 0
		bytes = e.Size()
		return nil
	})
	return bytes
}

// Backlog returns the uncompressed size of the segments that have records which are not in the engine.
func (s *Store) Backlog() int64 { return s.plainBytes(s.view.Load().indexed) }

// plainBytes returns the uncompressed size of the segments that have records at or above a sequence number.
func (s *Store) plainBytes(from uint64) (bytes int64) {
	for _, info := range s.log.Segments() {
		if info.Next > from {
			bytes += info.PlainBytes()
		}
	}
	return bytes
}

// Stats are figures for metrics.
type Stats struct {
	// BufferedRows are in the write buffers, and Iterators are open in the engine.
	BufferedRows, Iterators int64
	// LookupBytes is the memory of the lookup tables.
	LookupBytes int64
}

// Stats returns the current figures.
func (s *Store) Stats() Stats {
	stats := Stats{Iterators: s.iterators.Load(), LookupBytes: s.lookupBytes.Load()}
	for _, b := range s.view.Load().buffers {
		stats.BufferedRows += int64(len(b.all()))
	}
	return stats
}

// Close closes the files. Rows since the last checkpoint are lost. Readers that are still running
// get engine.ErrClosed.
func (s *Store) Close() error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	var saved error
	if s.closed {
		return nil
	}
	s.closed = true
	if s.Err() == nil && s.unsaved.rows > 0 {
		saved = s.save()
	}
	_ = s.fail(engine.ErrClosed)
	s.indexMu.Lock()
	closed := asIndexError(engine.Protect(s.index.Close))
	s.indexMu.Unlock() // readers must not wait while the log waits for its write-back
	return errors.Join(saved, closed, s.log.Close())
}
