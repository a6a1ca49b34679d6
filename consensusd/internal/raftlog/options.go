package raftlog

import (
	"log/slog"

	"github.com/quartet-kv/quartet/services/filesys"
)

// Options say where a log is and what bounds it. Zero values take the
// defaults below.
type Options struct {
	// Dir holds the segments and the watermark file. Create makes it.
	Dir string
	// FS is the file system; nil is the operating system's.
	FS filesys.FS
	// SegmentBytes is the preallocated size of a segment. A larger batch gets a segment of its own size.
	// The default is 64 MiB. The log lowers the value to a sixteenth of the disk's size.
	SegmentBytes int64
	// CacheBytes bounds the entries kept in memory behind the last one, so
	// that followers which keep up are never read for from disk. Default 16 MiB.
	// Committed entries use at most 1 MiB of it.
	CacheBytes int64
	// Log is where recovery says what it found; nil discards it.
	Log *slog.Logger
}

// Limits of a log.
const (
	segmentBytesDefault = 64 << 20
	segmentBytesMin     = 4 << 10
	segmentBytesMax     = 1 << 30
	cacheBytesDefault   = 16 << 20
	// segmentsPerDiskMin is the number of segments that must fit on the disk.
	segmentsPerDiskMin = 16
	// fileBytesMin is the lowest limit on the size of a file to which the segments adapt. etcd needs the same. Under a lower
	// limit the store's files may not fit, so the preallocation fails the start.
	fileBytesMin = 64_000_000
	// cacheCommittedBytes is the size above which the cache drops committed entries.
	cacheCommittedBytes = 1 << 20
	// batchBytesMax keeps every offset in a segment within 32 bits.
	batchBytesMax = 1 << 30
	// bufferBytesKept is how large an encoding buffer is kept for the next
	// batch.
	bufferBytesKept = 4 << 20
	// readGapBytes: entries that lie at most this far apart are read together.
	readGapBytes = 16 << 10
	// entryOverheadBytes is what an entry costs in the cache besides its data.
	entryOverheadBytes = 96
)

func (o Options) withDefaults() Options {
	o.FS = filesys.OrOS(o.FS)
	if o.SegmentBytes == 0 {
		o.SegmentBytes = segmentBytesDefault
	}
	o.SegmentBytes = min(max(o.SegmentBytes, segmentBytesMin), segmentBytesMax)
	if o.CacheBytes == 0 {
		o.CacheBytes = cacheBytesDefault
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	return o
}

// fitDisk shrinks the segments on a small disk, so that their preallocation leaves room for the store. It also keeps
// them within the limit on the size of a file. Dir must exist.
func (o *Options) fitDisk() {
	size, _, _ := filesys.Space(o.FS, o.Dir) // a disk without a size counts as large
	o.SegmentBytes = min(o.SegmentBytes, size/segmentsPerDiskMin, max(filesys.FileBytesMax(), fileBytesMin))
}
