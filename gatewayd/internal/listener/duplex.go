package listener

import (
	"io"
	"net/http"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

const (
	// defaultWindowBytes is the window that net/http grants an HTTP/2 stream by default.
	defaultWindowBytes = 1 << 20
	// unannouncedBytesMax is the part of a window that net/http may not have granted again, because it batches small updates.
	unannouncedBytesMax = 4 << 10
	// deadlockMax is how long a client that cannot send may leave a response unread.
	deadlockMax = 5 * time.Second
)

// isWatchOfClientv3 reports whether a call needs a duplex. clientv3 always reads promptly unless it is blocked in a send, and
// resumes its watchers after a reset. Other clients may just read slowly.
func isWatchOfClientv3(req *http.Request) bool {
	return req.URL.Path == pb.Watch_Watch_FullMethodName && req.Header.Get(rpctypes.MetadataClientAPIVersionKey) != ""
}

// duplex is the request body and the response writer of a relayed call. It resets the stream if the call is deadlocked.
//
// net/http queues the window updates of a stream behind its data. During a blocked write, the client can therefore send
// only one window. clientv3 reads nothing from a watch stream while it sends, and would then wait for ever.
type duplex struct {
	http.ResponseWriter
	io.ReadCloser
	windowBytes int

	mu      sync.Mutex
	writing bool
	read    int  // bytes since the current write began
	limited bool // the current write has a deadline
}

// Read implements io.Reader.
func (d *duplex) Read(p []byte) (int, error) {
	n, err := d.ReadCloser.Read(p)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.read += n
	if d.writing && !d.limited && d.read >= d.windowBytes-unannouncedBytesMax {
		d.limited = true
		d.setDeadline(time.Now().Add(deadlockMax))
	}
	return n, err
}

// Write implements http.ResponseWriter.
func (d *duplex) Write(p []byte) (int, error) {
	d.setWriting(true)
	defer d.setWriting(false)
	return d.ResponseWriter.Write(p)
}

// FlushError implements the contract of http.ResponseController.
func (d *duplex) FlushError() error {
	d.setWriting(true)
	defer d.setWriting(false)
	return http.NewResponseController(d.ResponseWriter).Flush()
}

func (d *duplex) setWriting(writing bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.limited {
		d.setDeadline(time.Time{})
	}
	d.writing = writing
	d.read = 0
	d.limited = false
}

func (d *duplex) setDeadline(deadline time.Time) {
	_ = http.NewResponseController(d.ResponseWriter).SetWriteDeadline(deadline) // HTTP/2 supports it
}
