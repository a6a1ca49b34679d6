package publish

import (
	"cmp"
	"slices"
	"sync"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/bus"
)

// compressedShare limits compressedBatches to this fraction of the ring's limit.
const compressedShare = 4

// compressingStream is a Follow stream that sends the compressed form of each batch that has one.
type compressingStream struct {
	grpc.ServerStreamingServer[buspb.Batch]
	publisher *Publisher
}

// Send implements grpc.ServerStreamingServer. A batch with events must come from the publisher's ring.
func (s compressingStream) Send(b *buspb.Batch) error {
	return s.ServerStreamingServer.Send(s.publisher.compressed.get(s.publisher.Ring, b))
}

// compressedBatches holds the results of bus.Compress until all followers of a ring have received their batches. A follower
// that is further behind than the limit allows compresses its batches again. The zero value is ready for use.
type compressedBatches struct {
	// mu is held during a compression, so that the other followers wait for its result.
	mu      sync.Mutex
	entries []compressedEntry // by ascending index
	bytes   int
}

type compressedEntry struct {
	index uint64
	batch *buspb.Batch // nil if compression has not saved enough
	bytes int
}

// get returns bus.Compress(b), where b is a batch of the ring or has no events.
func (c *compressedBatches) get(ring *Ring, b *buspb.Batch) *buspb.Batch {
	if !bus.Compressible(b) {
		c.trim(ring)
		return b
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	i, found := slices.BinarySearchFunc(c.entries, b.At.Index, func(e compressedEntry, index uint64) int { return cmp.Compare(e.index, index) })
	if found {
		return cmp.Or(c.entries[i].batch, b)
	}
	e := compressedEntry{index: b.At.Index, bytes: batchOverheadBytes}
	result := bus.Compress(b)
	if result != b {
		e.batch = result
		e.bytes += len(result.Compressed)
	}
	c.entries = slices.Insert(c.entries, i, e)
	c.bytes += e.bytes
	c.trimLocked(ring)
	return result
}

func (c *compressedBatches) trim(ring *Ring) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.trimLocked(ring)
}

// trimLocked drops the entries that all followers have received. Above the limit it also drops the oldest of the others,
// but not the newest.
func (c *compressedBatches) trimLocked(ring *Ring) {
	if len(c.entries) == 0 {
		return
	}
	received := ring.receivedByAll()
	for len(c.entries) > 0 {
		full := len(c.entries) > 1 && c.bytes > ring.BytesMax()/compressedShare
		if !full && c.entries[0].index > received {
			return
		}
		c.bytes -= c.entries[0].bytes
		c.entries[0] = compressedEntry{}
		c.entries = c.entries[1:]
	}
}
