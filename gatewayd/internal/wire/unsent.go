package wire

import (
	"runtime"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/mem"
)

// unsentBytesMin is the size from which responses are counted; a stream itself takes as much.
const unsentBytesMin = 16 << 10

// Unsent bounds large responses that their clients have not read: gRPC takes a unary one
// whole, and keeps it for as long as the client likes. It is safe for concurrent use.
type Unsent struct {
	BytesMax int64
	bytes    atomic.Int64
}

// Admit counts r until it is sent or dropped. It is false for a large one while BytesMax is spent.
func (u *Unsent) Admit(r *Response) bool {
	var bytes int64
	for _, p := range r.Parts {
		bytes += int64(len(p))
	}
	if bytes < unsentBytesMin {
		return true
	}
	if u.bytes.Load() >= u.BytesMax {
		return false
	}
	u.bytes.Add(bytes)
	r.receipt = &receipt{BufferPool: mem.NopBufferPool{}, sent: sync.OnceFunc(func() { u.bytes.Add(-bytes) })}
	if r.Spent {
		r.receipt.BufferPool = mem.DefaultBufferPool()
	}
	// What a broken connection had, gRPC leaves to the collector.
	runtime.AddCleanup(r.receipt, func(sent func()) { sent() }, r.receipt.sent)
	return true
}

// receipt is the pool of one response's buffers, which gRPC gives back as it sends them.
type receipt struct {
	mem.BufferPool
	out  atomic.Int64 // buffers
	sent func()
}

func (r *receipt) buffer(p []byte) mem.Buffer {
	if !mem.IsBelowBufferPoolingThreshold(cap(p)) {
		r.out.Add(1)
	}
	return mem.NewBuffer(&p, r)
}

// Put implements mem.BufferPool.
func (r *receipt) Put(p *[]byte) {
	r.BufferPool.Put(p)
	if r.out.Add(-1) == 0 {
		r.sent()
	}
}
