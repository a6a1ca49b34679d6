package raftlog

import (
	"log/slog"
	"math"

	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// Options say where a log is and what bounds it. Zero values take the
// defaults below.
type Options struct {
	// Dir holds the segments and the watermark file. Create makes it.
	Dir string
	// FS is the file system; nil is the operating system's.
	FS filesys.FS
	// SegmentBytes is the preallocated size of a segment. A larger batch gets a segment of its own size.
	// The default is 64 MiB. The log lowers the value on a disk with little room (see Room).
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
	// segmentsPerRoom is the number of segments that must fit into the log's room, unless they would become
	// smaller than FittedBytesMin.
	segmentsPerRoom = 16
	// FittedBytesMin is the size to which segments shrink on a full disk.
	FittedBytesMin = 1 << 20
	// fileBytesMin is the lowest limit on the size of a file to which the segments adapt. etcd needs the same. Under a lower
	// limit the store's files may not fit, so the preallocation fails the start.
	fileBytesMin = 64_000_000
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

// cacheCommittedBytes is the size above which the cache drops committed entries.
// The cluster simulation lowers it.
var cacheCommittedBytes int64 = 1 << 20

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

// Room returns the size that the log could reach on its disk: its present size plus the free space. The log measures it
// when it is opened and before it allocates a segment, because it takes space only then.
//
// Room is at least two segments, so a fully truncated log takes less than half of it. It is math.MaxInt64 if the disk
// reports no size.
func (l *Log) Room() int64 { return l.room.Load() }

// fitDisk measures the room, and chooses the size of the segment that is written next. allocated is the size that the
// file of this segment already has. The caller is the writer.
func (l *Log) fitDisk(allocated int64) {
	_, free, _ := filesys.Space(l.o.FS, l.o.Dir) // a disk without a size counts as large
	room := free + min(l.Bytes(), math.MaxInt64-free)
	fitted := max(min(room/segmentsPerRoom, free/2), FittedBytesMin, allocated)
	l.w.segmentBytes = min(l.o.SegmentBytes, fitted, max(filesys.FileBytesMax(), fileBytesMin))
	l.room.Store(max(room, 2*l.w.segmentBytes))
}
