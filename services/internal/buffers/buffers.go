// Package buffers recycles the memory of large messages within a process.
//
// A buffer has one owner at a time, and only the owner may put it into the Pool. An owner may also leave it to the garbage
// collector. Tests and builds with the tag "invariants" overwrite each released buffer, so a late reader sees no valid data.
package buffers

import (
	"crypto/rand"
	"flag"
	"math/bits"
	"sync"

	"github.com/quartet-kv/quartet/services/lib/invariant"
)

const (
	// BytesMin is the size up to which a buffer is cheap to allocate. gRPC does not release such buffers.
	BytesMin = 1 << 10
	// bytesMax is the capacity of the largest buffer that is kept.
	bytesMax = 8 << 20
	// Each doubling of the capacity has 1<<stepBits classes, so a buffer is at most a quarter larger than its content.
	stepBits = 2
	// poison is no valid start of a protobuf field.
	poison = 0xdf
)

// classes holds the free buffers of each capacity. The garbage collector empties it.
var classes [bits.UintSize << stepBits]sync.Pool

// mark ends the capacity of each buffer between Get and Put. It is random, so no client's data can contain it.
var mark = rand.Text()[:16]

// inTest reports whether this process is a test binary. It looks for a flag of the package testing, because importing
// that package would link it into the program. The flag is registered only after all packages are initialized.
var inTest = sync.OnceValue(func() bool { return flag.Lookup("test.v") != nil })

// Pool implements gRPC's mem.BufferPool. Unlike gRPC's pools, it does not clear buffers. All Pools share their memory.
type Pool struct{}

// classOf returns the class for a length, and its capacity. The class is nil if such buffers are not kept.
func classOf(length int) (class *sync.Pool, capacity int) {
	if length <= BytesMin || length > bytesMax {
		return nil, length
	}
	shift := bits.Len(uint(length-1)) - 1 - stepBits
	steps := (length-1)>>shift + 1
	return &classes[shift<<stepBits+steps], steps << shift
}

// Get returns a buffer of the given length, with any content.
func (Pool) Get(length int) *[]byte {
	class, capacity := classOf(length + len(mark))
	if class == nil {
		return new(make([]byte, length))
	}
	b, ok := class.Get().(*[]byte)
	if !ok {
		b = new(make([]byte, capacity))
	}
	copy((*b)[capacity-len(mark):capacity], mark)
	*b = (*b)[:length]
	return b
}

// Put releases a buffer that comes from Get. It ignores any other memory, which may be shared.
func (Pool) Put(b *[]byte) {
	whole := (*b)[:cap(*b)]
	class, capacity := classOf(len(whole))
	if class == nil || capacity != len(whole) || string(whole[capacity-len(mark):]) != mark {
		return
	}
	if invariant.On || inTest() {
		overwrite(whole)
	}
	clear(whole[capacity-len(mark):]) // so Put ignores a buffer that is already in the pool
	class.Put(b)
}

// overwrite fills b with poison. The race detector checks a copy much faster than a loop over the bytes.
func overwrite(b []byte) {
	for n := copy(b, []byte{poison}); n < len(b); n *= 2 {
		copy(b[n:], b[:n])
	}
}
