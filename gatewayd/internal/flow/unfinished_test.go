package flow

import (
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const mib = 1 << 20

// crowded is an Unfinished whose server holds each byte that it reads, at scale times its size.
type crowded struct {
	Unfinished
	t    *testing.T
	peak atomic.Int64
}

const scale = 256

func newCrowded(t *testing.T) *crowded {
	return &crowded{Unfinished: Unfinished{BytesMax: ceilingBytesMin, Log: slog.New(slog.DiscardHandler)}, t: t}
}

// request opens a connection whose server waits for a request that takes the given memory. The client sends a piece
// after each pause, until it has sent all or stops at sendMax. The channel receives the result of the server.
func (u *crowded) request(bytes, sendMax, piece int, pause time.Duration) <-chan error {
	server, client := net.Pipe()
	c, result := &intake{Conn: server, limit: &u.Unfinished, accepted: time.Now()}, make(chan error, 1)
	u.t.Cleanup(func() { c.Close() })
	go func() {
		b := make([]byte, piece/scale)
		for sent := 0; sent < sendMax; sent += piece {
			_, err := client.Write(b)
			if err != nil {
				return
			}
			select {
			case <-time.After(pause):
			case <-u.t.Context().Done():
				return
			}
		}
	}()
	go func() {
		b := make([]byte, readBytesMax/scale)
		for c.held.Load() < int64(bytes) {
			n, err := c.Read(b)
			if err != nil {
				result <- err
				return
			}
			c.add(int64(n * scale))
			u.mu.Lock()
			u.peak.Store(max(u.peak.Load(), u.total))
			u.mu.Unlock()
		}
		c.add(-c.held.Load())
		result <- nil
	}()
	return result
}

func TestStoppedRequestsAreBoundedAndDelayOthersBriefly(t *testing.T) {
	for name, c := range map[string]struct{ conns, bytes int }{
		"a few large requests": {10, 50 * mib},
		"many requests":        {100, 3 * mib},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				u := newCrowded(t)
				slow := u.request(4*mib, 4*mib, 256<<10, time.Second)
				time.Sleep(time.Millisecond)
				for range c.conns {
					u.request(c.bytes+1, c.bytes, mib, 0)
				}
				for range 5 {
					time.Sleep(time.Second)
					began := time.Now()
					err := <-u.request(intakeAllowanceBytes, intakeAllowanceBytes, 1<<10, 0)
					if err != nil || time.Since(began) > 0 {
						t.Errorf("a small request: %v after %v", err, time.Since(began))
					}
					err = <-u.request(2*mib, 2*mib, mib, 0)
					if err != nil || time.Since(began) > 15*time.Second { // in order of arrival it takes twice as long
						t.Errorf("a large request: %v after %v", err, time.Since(began))
					}
				}
				err := <-slow
				if err != nil {
					t.Errorf("a slow request: %v", err)
				}
				if u.peak.Load() > u.BytesMax {
					t.Errorf("the requests have held %d bytes", u.peak.Load())
				}
			})
		})
	}
}

func TestOverloadDelaysRequestsWithoutClosingThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newCrowded(t)
		var clients sync.WaitGroup
		for range 100 {
			clients.Go(func() {
				err := <-u.request(3*mib, 3*mib, 256<<10, 300*time.Millisecond)
				if err != nil {
					t.Error(err)
				}
			})
		}
		clients.Wait()
		synctest.Wait()
		if u.total != 0 || u.waitingBytes != 0 || len(u.intakes)+len(u.readers)+len(u.waiting) > 0 {
			t.Errorf("%d bytes of %d connections remain", u.total, len(u.intakes))
		}
	})
}

func TestSlowRequestDelaysNoLargerOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newCrowded(t)
		u.request(25*mib+1, 25*mib, mib, 0) // makes the others take turns
		u.request(4*mib, 4*mib, 32<<10, 100*time.Millisecond)
		time.Sleep(time.Second)
		began := time.Now()
		err := <-u.request(50*mib, 50*mib, mib, 0)
		if err != nil || time.Since(began) > 0 {
			t.Errorf("got %v after %v", err, time.Since(began))
		}
	})
}

func TestBurstBeyondTheLimitSparesAnEarlierSlowRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newCrowded(t)
		slow := u.request(4*mib, 4*mib, mib, time.Second)
		time.Sleep(2500 * time.Millisecond)
		for range 100 { // one read can hold this much if it has many header fields
			server, _ := net.Pipe()
			c := &intake{Conn: server, limit: &u.Unfinished, accepted: time.Now()}
			defer c.Close()
			c.add(mib)
		}
		err := <-slow
		if err != nil {
			t.Error(err)
		}
	})
}

func TestLoneRequestMayPauseAndExceedTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newCrowded(t)
		u.BytesMax = mib
		u.Accommodate(32 * mib)
		err := <-u.request(120*mib, 120*mib, 10*mib, time.Hour)
		if err != nil {
			t.Errorf("the largest request: %v", err)
		}
		err = <-u.request(200*mib, 200*mib, 10*mib, 0)
		if err == nil {
			t.Error("a connection has held more than the largest request")
		}
	})
}

func TestOneBulkLoadMayHoldTwiceTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newCrowded(t)
		server, _ := net.Pipe()
		c := &intake{Conn: server, limit: &u.Unfinished}
		c.interleaves.Store(true)
		c.add(2 * u.BytesMax)
		if c.closed.Load() {
			t.Error("the connection was closed")
		}
		c.add(mib)
		if !c.closed.Load() {
			t.Error("the connection has no limit")
		}
	})
}

func TestCompleteRequestIsNotSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newCrowded(t)
		server, _ := net.Pipe()
		c := &intake{Conn: server, limit: &u.Unfinished}
		defer c.Close()
		go io.Copy(io.Discard, c) // net/http reads while a handler runs
		body := &Body{ReadCloser: io.NopCloser(io.LimitReader(zeros{}, 8*mib)), intake: c, bytesMax: 8 * mib}
		io.Copy(io.Discard, body)
		for range 30 {
			u.request(3*mib+1, 3*mib, mib, 0)
		}
		time.Sleep(time.Minute)
		if c.closed.Load() {
			t.Error("a connection was closed while its client waited for the response")
		}
	})
}

type zeros struct{}

func (zeros) Read(b []byte) (int, error) { return len(b), nil }
