package daemon

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/quartet-kv/quartet/services/clock"
)

// reopenPause is between two tries to listen again.
const reopenPause = 100 * time.Millisecond

// reopener is a listener that is opened anew when it fails. etcd's TLS listener accepts nobody
// after its first error, be that a moment without file descriptors.
type reopener struct {
	open   func() (net.Listener, error)
	addr   net.Addr
	closed context.Context
	close  context.CancelFunc

	mu struct {
		sync.Mutex
		net.Listener
	}
}

// reopening listens at addr by open, for one goroutine that accepts.
func reopening(addr string, open func(addr string) (net.Listener, error)) (net.Listener, error) {
	lis, err := open(addr)
	if err != nil {
		return nil, err
	}
	if tcp, ok := lis.Addr().(*net.TCPAddr); ok {
		addr = tcp.String() // with the port that was chosen
	}
	r := &reopener{open: func() (net.Listener, error) { return open(addr) }, addr: lis.Addr()}
	r.closed, r.close = context.WithCancel(context.Background())
	r.mu.Listener = lis
	return r, nil
}

func (r *reopener) Accept() (net.Conn, error) {
	for {
		conn, err := r.mu.Accept() // only this goroutine changes it
		if err == nil {
			return conn, nil
		}
		r.mu.Close()
		if clock.Sleep(r.closed, reopenPause) != nil {
			return nil, net.ErrClosed
		}
		r.maybeReopen()
	}
}

func (r *reopener) maybeReopen() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed.Err() != nil {
		return
	}
	if lis, err := r.open(); err == nil {
		r.mu.Listener = lis
	}
}

func (r *reopener) Addr() net.Addr { return r.addr }

func (r *reopener) Close() error {
	r.close()
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.Close()
}
