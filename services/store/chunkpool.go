package store

import (
	"github.com/quartet-kv/quartet/services/internal/buffers"
	"github.com/quartet-kv/quartet/services/lib/kv"
)

// ChunkPool recycles the memory of ScanChunk.Kvs and ReadResult.Body, which belongs to the receiver of the message.
// A store or the codec between processes takes a buffer, and gRPC returns it after it has sent the bytes.
// ChunkPool implements mem.BufferPool. Unlike gRPC's pools, it does not clear buffers.
type ChunkPool struct{}

// Get returns a buffer of the given length, with any content.
func (ChunkPool) Get(length int) *[]byte { return buffers.Pool{}.Get(length) }

// Put releases a buffer that comes from Get, which nothing may use afterwards. It ignores any other memory.
func (ChunkPool) Put(b *[]byte) { buffers.Pool{}.Put(b) }

// EncodeRange returns a RangeResponse without its header, in memory that the caller may release to the ChunkPool.
func EncodeRange(r *kv.Ranged) []byte {
	size := r.Size()
	if size <= buffers.BytesMin {
		return r.AppendBody(nil)
	}
	return r.AppendBody((*ChunkPool{}.Get(size))[:0])
}
