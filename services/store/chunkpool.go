package store

import (
	"math/bits"
	"sync"
)

// ChunkPool recycles the memory of scanned chunks within one process: the store takes a buffer, and gRPC returns it
// after the gateway has sent it. ChunkPool implements mem.BufferPool. Unlike gRPC's pools, it does not clear buffers.
type ChunkPool struct{}

// chunkBuffers has a pool for each capacity that is a power of two.
var chunkBuffers [bits.UintSize]sync.Pool

// Get returns a buffer of the given length, with any content.
func (ChunkPool) Get(length int) *[]byte {
	exponent := bits.Len(uint(max(length, 1) - 1))
	if b, ok := chunkBuffers[exponent].Get().(*[]byte); ok {
		*b = (*b)[:length]
		return b
	}
	b := make([]byte, length, 1<<exponent)
	return &b
}

// Put keeps only a buffer of a capacity that Get uses. The chunks that a separate gateway receives would otherwise
// accumulate in the pool.
func (ChunkPool) Put(b *[]byte) {
	if n := uint(cap(*b)); bits.OnesCount(n) == 1 {
		chunkBuffers[bits.TrailingZeros(n)].Put(b)
	}
}
