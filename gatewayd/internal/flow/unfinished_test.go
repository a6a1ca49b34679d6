package flow

import (
	"bytes"
	"io"
	"log/slog"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

const mib = 1 << 20

func unbudgeted(bytesMax int64) *Budget {
	return NewBudget(Limits{Share: bytesMax, Unsent: unsentLimit}, slog.New(slog.DiscardHandler))
}

// holder opens a connection that holds the given memory. Its client sends bytesPerSecond.
func holder(t *testing.T, u *Budget, held int64, bytesPerSecond int) *intake {
	server, client := net.Pipe()
	c := &intake{Conn: server, budget: u}
	t.Cleanup(func() { c.Close() })
	go io.Copy(io.Discard, c)
	go func() {
		for {
			select {
			case <-time.After(time.Second):
				client.Write(make([]byte, bytesPerSecond))
			case <-t.Context().Done():
				return
			}
		}
	}()
	c.add(held)
	return c
}

func TestSilentConnectionsAreClosedFirstAndLargestFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := unbudgeted(10 * mib)
		slow, trickle := holder(t, u, 4*mib, silentBytesMax), holder(t, u, 3*mib, 17)
		stopped, small := holder(t, u, 2*mib, 0), holder(t, u, intakeAllowanceBytes, 0)
		time.Sleep(10 * time.Minute)
		var closed []*intake
		for _, next := range []*intake{nil, trickle, stopped, slow} {
			switch next {
			case trickle, stopped:
				holder(t, u, 3*mib, mib)
			case slow:
				holder(t, u, 3*mib+mib/2, mib)
			}
			closed = append(closed, next)
			for name, c := range map[string]*intake{"slow": slow, "trickling": trickle, "stopped": stopped, "small": small} {
				if c.closed.Load() != slices.Contains(closed, c) {
					t.Fatalf("step %d: the %s connection: closed is %t", len(closed), name, c.closed.Load())
				}
			}
		}
	})
}

func TestNewRequestOnAnIdleConnectionIsNotSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := unbudgeted(4 * mib)
		scraper, stopped := holder(t, u, 0, 0), holder(t, u, 2*mib, 0)
		time.Sleep(time.Hour)
		scraper.add(3 * mib)
		if scraper.closed.Load() || !stopped.closed.Load() {
			t.Errorf("closed is %t for the new request, and %t for the stopped one", scraper.closed.Load(), stopped.closed.Load())
		}
	})
}

func TestPausedConnectionIsNotSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := unbudgeted(10 * mib)
		server, _ := net.Pipe()
		paused := &intake{Conn: server, budget: u} // nobody reads from it
		paused.add(9 * mib)
		holder(t, u, mib/2, 0)
		time.Sleep(time.Minute)
		holder(t, u, mib, mib)
		if paused.closed.Load() {
			t.Error("the connection was closed")
		}
	})
}

// Slow uploads may take more than the share while memory is ample.
func TestUnfinishedRequestsStayUntilTheBudgetIsExhausted(t *testing.T) {
	inProcess(t, processBytes, func(t *testing.T, p *process) {
		u := p.Budget
		c := holder(t, u, processBytes*3/4, 0)
		within := c.closed.Load()
		p.settle(processBytes + mib)
		c.add(1)
		if within || !c.closed.Load() {
			t.Errorf("closed within the budget: %t; beyond it: %t", within, c.closed.Load())
		}
	})
}

func TestCompleteBodyIsNotCounted(t *testing.T) {
	c := &intake{budget: unbudgeted(100 * mib)}
	body := &Body{ReadCloser: io.NopCloser(bytes.NewReader(make([]byte, mib))), intake: c, bytesMax: mib}
	io.CopyN(io.Discard, body, mib-1)
	partial := c.held.Load()
	io.Copy(io.Discard, body)
	if partial != mib-1+spareBytesMax || c.held.Load() != 0 {
		t.Errorf("the body counts %d bytes before its end, and %d after it", partial, c.held.Load())
	}
}

func TestUploadsThatFitTheLimitStayConnected(t *testing.T) {
	const clients = 60
	u := unbudgeted(clients * mib)
	text := make([]byte, mib+intakeAllowanceBytes-spareBytesMax)
	for i := 1; i <= clients+1; i++ {
		server, _ := net.Pipe()
		c := &intake{Conn: server, budget: u}
		body := &Body{ReadCloser: io.NopCloser(bytes.NewReader(text)), intake: c, bytesMax: 2 * mib}
		io.CopyN(io.Discard, body, int64(len(text)))
		u.mu.Lock()
		connected := len(u.unfinished.holders)
		u.mu.Unlock()
		if connected != min(i, clients) {
			t.Fatalf("%d of %d uploads are connected, with room for %d", connected, i, clients)
		}
	}
}
