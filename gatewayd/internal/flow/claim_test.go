package flow

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

const unsentLimit, largeBytes = 8 * mib, 5 * mib

// caller is a connection whose calls end when the gateway closes it.
type caller struct {
	*intake
	t       *testing.T
	control *listener.Conn
	closed  context.Context
}

func newCaller(t *testing.T, b *Budget) *caller {
	server, client := net.Pipe()
	closed, cancel := context.WithCancel(t.Context())
	go func() {
		defer cancel()
		_, _ = io.Copy(io.Discard, client) // it ends with the connection
	}()
	c := &caller{intake: b.open(server), t: t, control: &listener.Conn{}, closed: closed}
	t.Cleanup(func() { c.Close() })
	return c
}

// begin returns a new call and its context.
func (c *caller) begin() (*Call, context.Context) {
	call := c.budget.call(c.intake, put)
	call.control = c.control
	context.AfterFunc(c.closed, call.end)
	return call, context.WithValue(c.t.Context(), callKey{}, call)
}

func responseOf(bytes int) *codec.Response {
	return &codec.Response{Parts: [][]byte{make([]byte, bytes)}}
}

// respond waits for room like a read, and returns the function that sends the response.
func (c *caller) respond(bytes int) (send func()) {
	call, ctx := c.begin()
	claim := call.budget.Claim(ctx)
	limited, cancel := context.WithTimeout(ctx, 2*time.Hour)
	defer cancel()
	for claim.Grow(int64(bytes), 0) != nil {
		err := claim.Wait(limited)
		if err != nil {
			c.t.Fatalf("no room for %d bytes: %v", bytes, err)
		}
	}
	claim.Attach(responseOf(bytes))
	call.owe(true)
	return call.end
}

// waitFor returns how long a response waits for room.
func (c *caller) waitFor(bytes int) time.Duration {
	began := time.Now()
	c.respond(bytes)()
	return time.Since(began)
}

// write returns how many of the given writes are admitted together, and sends responses of the given size to these.
func (c *caller) write(writes, bytes int) (admitted int) {
	for ; admitted < writes; admitted++ {
		call, ctx := c.begin()
		claim, ok := call.budget.ClaimWrite(ctx)
		if !ok {
			break
		}
		defer call.end()
		defer claim.Attach(responseOf(bytes))
	}
	return admitted
}

func (b *Budget) unsent() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.responses.bytes
}

// withoutBudget runs a test in simulated time, with no other limit than unsentLimit.
func withoutBudget(t *testing.T, test func(t *testing.T, b *Budget)) {
	synctest.Test(t, func(t *testing.T) { test(t, unbudgeted(mib)) })
}

func TestFullConnectionDelaysOnlyItsLargeResponses(t *testing.T) {
	withoutBudget(t, func(t *testing.T, b *Budget) {
		c := newCaller(t, b)
		send := c.respond(2 * unsentLimit)
		if c.write(1, 0) != 1 || c.waitFor(claimBytesMin) > 0 || newCaller(t, b).waitFor(largeBytes) > 0 {
			t.Error("a write, a small read or another connection has no room")
		}
		time.AfterFunc(time.Hour, send)
		waited := c.waitFor(largeBytes)
		if waited != time.Hour || c.closed.Err() != nil {
			t.Errorf("a second large response has waited %v, and the connection has ended with %v", waited, c.closed.Err())
		}
	})
}

func TestFrozenConnectionsBlockNobodyAndAreBounded(t *testing.T) {
	withoutBudget(t, func(t *testing.T, b *Budget) {
		healthy, first := newCaller(t, b), newCaller(t, b)
		first.respond(largeBytes)
		for n := 2; n <= 20; n++ {
			newCaller(t, b).respond(largeBytes)
			small, large := healthy.waitFor(answerBytesMax), healthy.waitFor(largeBytes)
			if small > 0 || large > overdraftTicks*tickInterval {
				t.Errorf("beside %d frozen connections, a small response has waited %v, and a large one %v", n, small, large)
			}
			synctest.Wait()
			open := b.unsent() / (unsentLimit / 2)
			if open > 3+stallTicks/overdraftTicks+1 {
				t.Fatalf("%d frozen connections are open", open)
			}
		}
		time.Sleep(time.Minute)
		if b.unsent() > unsentLimit || healthy.closed.Err() != nil || b.Usage().Refusals != 18 {
			t.Errorf("%d bytes are held, and %d connections were closed", b.unsent(), b.Usage().Refusals)
		}
	})
}

func TestLargeResponsePassesAQueueOfFrozenConnections(t *testing.T) {
	withoutBudget(t, func(t *testing.T, b *Budget) {
		var frozen sync.WaitGroup
		defer frozen.Wait()
		for range 20 {
			c := newCaller(t, b)
			frozen.Go(func() { c.respond(largeBytes) })
		}
		synctest.Wait()
		waited := newCaller(t, b).waitFor(largeBytes)
		if waited > 2*overdraftTicks*tickInterval {
			t.Errorf("the response has waited %v", waited)
		}
	})
}

func TestSlowConnectionsBlockNobodyAndStayOpen(t *testing.T) {
	withoutBudget(t, func(t *testing.T, b *Budget) {
		for range 6 {
			c := newCaller(t, b)
			go func() {
				for t.Context().Err() == nil {
					c.served.Add(progressBytesMin)
					time.Sleep((stallTicks - 1) * tickInterval)
				}
			}()
			c.respond(largeBytes)
		}
		time.Sleep(time.Minute)
		if b.Usage().Refusals > 0 {
			t.Errorf("%d connections were closed", b.Usage().Refusals)
		}
		t.Cleanup(func() { time.Sleep(time.Minute) }) // the writers end
	})
}

func TestPausedConnectionsAreNotClosed(t *testing.T) {
	withoutBudget(t, func(t *testing.T, b *Budget) {
		for range 4 {
			c := newCaller(t, b)
			c.control.Pause()
			c.respond(largeBytes)
		}
		time.Sleep(time.Minute)
		if b.Usage().Refusals > 0 {
			t.Errorf("%d connections were closed", b.Usage().Refusals)
		}
	})
}

func TestResponsesWaitForMemoryThatFrozenClientsHold(t *testing.T) {
	inProcess(t, 200*mib, func(t *testing.T, p *process) {
		frozen := newCaller(t, p.Budget)
		frozen.respond(10 * mib)
		healthy := newCaller(t, p.Budget)
		small, large := healthy.waitFor(mib), healthy.waitFor(largeBytes)
		if small > 0 || large != stallTicks*tickInterval || frozen.closed.Err() == nil {
			t.Errorf("a small response has waited %v, and a large one %v", small, large)
		}
	})
}

func TestStreamsThatReadAheadDisconnectOnlyInAMeasuredShortage(t *testing.T) {
	for live, want := range map[int64]bool{60 * mib: false, 180 * mib: false, 188 * mib: true, 200 * mib: true} {
		inProcess(t, live, func(t *testing.T, p *process) {
			paused := newCaller(t, p.Budget)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			for range 100 {
				call, _ := paused.begin()
				err := call.ReadAhead(ctx, 5*mib)
				if err != nil || paused.closed.Err() != nil {
					break
				}
				call.owe(true)
			}
			closed := paused.closed.Err() != nil
			if closed != want {
				t.Errorf("at %d MiB, the connection was closed: %v", live/mib, closed)
			}
			time.Sleep(time.Minute)
		})
	}
}

func TestWritesWaitForMemoryThatUnreadAnswersHold(t *testing.T) {
	inProcess(t, 200*mib, func(t *testing.T, p *process) {
		for range p.guarantee() / mib {
			newCaller(t, p.Budget).respond(mib)
		}
		if newCaller(t, p.Budget).write(1, mib) > 0 {
			t.Error("the write has room")
		}
	})
}

// The call of a JSON request outlives that request for a moment.
func TestEndedCallGetsNoRoom(t *testing.T) {
	withoutBudget(t, func(t *testing.T, b *Budget) {
		call, ctx := newCaller(t, b).begin()
		b.Claim(ctx).Attach(responseOf(mib))
		call.end()
		_, ok := b.ClaimWrite(ctx)
		if ok {
			t.Error("the write may be proposed")
		}
	})
}

func TestWritesInFlightDisconnectNobody(t *testing.T) {
	inProcess(t, 20*mib, func(t *testing.T, p *process) {
		paused := newCaller(t, p.Budget)
		stream, _ := paused.begin()
		stream.sending(batch{last: 1, cost: 20 * mib})
		var writes sync.WaitGroup
		for range 500 {
			call, ctx := newCaller(t, p.Budget).begin()
			claim, ok := p.ClaimWrite(ctx)
			writes.Go(func() {
				if !ok && claim.Wait(ctx) != nil {
					t.Error("the write has no room")
				}
				time.Sleep(time.Minute)
				call.end()
			})
		}
		held := p.Usage().Held
		writes.Wait()
		if held > processBytes || paused.closed.Err() != nil {
			t.Errorf("the clients hold %d MiB, and the paused one has ended with %v", held/mib, paused.closed.Err())
		}
	})
}

func TestWritesInFlightFollowTheSizeOfTheirResponses(t *testing.T) {
	withoutBudget(t, func(t *testing.T, b *Budget) {
		c := newCaller(t, b)
		first := c.write(1000, 0)
		for range 5 {
			c.write(1000, 0)
		}
		newcomer := newCaller(t, b).write(1000, 0)
		small := c.write(1000, mib)
		large := c.write(1000, 0)
		if first > 5 || min(newcomer, small) < 200 || large > 5 {
			t.Errorf("writes in flight: %d at first, %d and %d after small responses, %d after large ones", first, newcomer, small, large)
		}
		for range 10 {
			c.write(1000, 0)
		}
		newcomer = newCaller(t, b).write(1000, 0)
		if newcomer > 5 {
			t.Errorf("a new connection has %d writes in flight, although large values exist", newcomer)
		}
	})
}

// frozenWriter is the response to an HTTP client that does not read.
type frozenWriter struct {
	http.ResponseWriter
	closed context.Context
}

func (w frozenWriter) Write([]byte) (int, error) {
	<-w.closed.Done()
	return 0, net.ErrClosed
}

func TestFrozenJSONClientsAreCountedWithTheirTextAndClosed(t *testing.T) {
	withoutBudget(t, func(t *testing.T, b *Budget) {
		const clients = 5
		for range clients {
			c := newCaller(t, b)
			r := httptest.NewRequestWithContext(listener.WithClientAddress(t.Context(), c.intake), http.MethodPost, "/v3/kv/range", nil)
			go func() {
				_ = ServeJSON(frozenWriter{closed: c.closed}, r, func(w http.ResponseWriter, r *http.Request) { // nothing is refused
					b.Claim(r.Context()).Attach(responseOf(mib))
					_, _ = w.Write([]byte("{}")) // fails when the connection is closed
				})
			}()
		}
		synctest.Wait()
		held := b.unsent()
		time.Sleep(time.Minute)
		if held != clients*copiesOnTheWay*mib || b.Usage().Refusals != clients-2 {
			t.Errorf("the responses count as %d bytes, and %d connections were closed", held, b.Usage().Refusals)
		}
	})
}
