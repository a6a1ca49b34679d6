package server

import (
	"crypto/rand"
	"errors"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/lib/errs"
)

// load runs concurrent calls, and counts their results.
type load struct {
	sync.WaitGroup
	succeeded, refused, failed atomic.Int64
	failure                    atomic.Pointer[error] // the last one
}

func (l *load) start(calls int, call func() error) {
	for range calls {
		l.Go(func() {
			switch err := call(); {
			case err == nil:
				l.succeeded.Add(1)
			case errors.Is(err, errs.ErrRequestTooManyRequests):
				l.refused.Add(1)
			default:
				l.failed.Add(1)
				l.failure.Store(&err)
			}
		})
	}
}

func randomValue(bytes int) []byte {
	value := make([]byte, bytes)
	rand.Read(value)
	return value
}

// checkLimit waits for the gateway to become idle, and requires that it holds no more than its budget and serves a newcomer.
func (g *budgeted) checkLimit() {
	g.t.Helper()
	synctest.Wait()
	held := g.budget.Usage().Held
	if held > budgetBytes {
		g.t.Errorf("clients hold %d bytes", held)
	}
	began := time.Now()
	g.client()
	if time.Since(began) > 0 {
		g.t.Errorf("a small put has waited %v", time.Since(began))
	}
}

// skipRelay skips a test whose client stops reading. The relay then holds a mutex, which keeps simulated time from advancing.
func (g *budgeted) skipRelay() {
	if !g.path.json && g.path.protocols != nil {
		g.t.Skip("the relay cannot stall in simulated time")
	}
}

func TestLargeRequestsTakeTurns(t *testing.T) {
	onEachPath(t, func(t *testing.T, g *budgeted) {
		const uploads = 20
		value := randomValue(mib / 2)
		var l load
		c := g.client()
		l.start(uploads, func() error { return c.put("k", value) })
		time.Sleep(time.Minute)
		g.checkLimit()
		serving := g.serving.Load()
		if serving < 1 || serving > 4 {
			t.Errorf("%d requests of 512 KiB have arrived, with turns for 1.3 MiB", serving)
		}
		close(g.release)
		l.Wait()
		if l.succeeded.Load() != uploads {
			t.Errorf("%d requests were refused, and %d failed", l.refused.Load(), l.failed.Load())
		}
	})
}

func TestCallsBeyondTheBudgetAreRefused(t *testing.T) {
	ops := slices.Repeat([]*pb.RequestOp{{}}, 4000)
	medium := randomValue(20 << 10)
	large := randomValue(200 << 10)
	for name, c := range map[string]struct {
		calls, servedMax int64
		call             func(*client) error
	}{
		"small":           {700, 620, func(c *client) error { return c.put("k", nil) }},
		"medium":          {240, 160, func(c *client) error { return c.put("k", medium) }},
		"large":           {120, 34, func(c *client) error { return c.put("k", large) }},
		"many operations": {20, 8, func(c *client) error { return c.call(pb.KV_Txn_FullMethodName, "kv/txn", &pb.TxnRequest{Success: ops}) }},
	} {
		t.Run(name, func(t *testing.T) {
			onEachPath(t, func(t *testing.T, g *budgeted) {
				var l load
				for _, heavy := range []*client{g.client(), g.client(), g.client(), g.client()} {
					l.start(int(c.calls/4), func() error { return c.call(heavy) })
				}
				time.Sleep(time.Minute)
				if g.path.json && g.path.protocols == nil { // each call has its own connection, and so is a lone call
					synctest.Wait()
				} else {
					g.checkLimit()
				}
				serving := g.serving.Load()
				close(g.release)
				l.Wait()
				counted := g.counted("grpc_server_handled_total", "Unknown")
				if counted != l.refused.Load() {
					t.Errorf("%d of %d refusals are counted", counted, l.refused.Load())
				}
				if serving == 0 || serving > c.servedMax || l.refused.Load() == 0 {
					t.Errorf("%d calls were served at once, and %d were refused", serving, l.refused.Load())
				}
				if l.failed.Load() > 0 {
					t.Errorf("%d calls failed: %v", l.failed.Load(), *l.failure.Load())
				}
			})
		})
	}
}

func TestStoppedUploadsGiveWay(t *testing.T) {
	onEachPath(t, func(t *testing.T, g *budgeted) {
		close(g.release)
		value := randomValue(mib / 2)
		var stopped load
		for range 30 {
			c := g.client()
			c.sendable.Store(mib / 8)
			stopped.start(1, func() error { return c.put("k", value) })
			time.Sleep(time.Second)
		}
		time.Sleep(time.Minute)
		g.checkLimit()
		began := time.Now()
		g.must(g.client().put("k", value))
		if time.Since(began) > 2*time.Second {
			t.Errorf("an upload has waited %v", time.Since(began))
		}
	})
}

// TestResumedUploadsTakeTurnsAgain has JSON clients that pause long enough to lose their turns, and then all continue.
func TestResumedUploadsTakeTurnsAgain(t *testing.T) {
	onEachPath(t, func(t *testing.T, g *budgeted) {
		if !g.path.json || g.path.protocols != nil {
			t.Skip("the clients of HTTP/2 hold a mutex while they pause")
		}
		var l load
		resume := make(chan struct{})
		for range 10 {
			c := g.client()
			c.resume = resume
			c.sendable.Store(100 << 10)
			l.start(1, func() error { return c.put("k", randomValue(mib/2)) })
		}
		time.Sleep(4 * time.Second)
		close(resume)
		synctest.Wait()
		serving := g.serving.Load()
		close(g.release)
		l.Wait()
		if serving > 2 || l.failed.Load() > 0 {
			t.Errorf("%d requests have arrived at once, and %d failed", serving, l.failed.Load())
		}
	})
}

func TestStalledWatchersStayWithinTheBudgetAndLoseNothing(t *testing.T) {
	onEachPath(t, func(t *testing.T, g *budgeted) {
		g.skipRelay()
		g.write(100, 10<<10)
		var watchers []func(int64) error
		for i := range int64(10) {
			watchers = append(watchers, g.client().follow(1+i))
		}
		g.write(100, 10<<10)
		time.Sleep(time.Hour)
		g.checkLimit()
		for _, readUpTo := range watchers {
			g.must(readUpTo(200))
		}
	})
}

func TestStalledWatchersGiveWayToOneThatReads(t *testing.T) {
	onEachPath(t, func(t *testing.T, g *budgeted) {
		g.skipRelay()
		var stalled []func(int64) error
		for range 12 {
			stalled = append(stalled, g.client().follow(1))
		}
		readUpTo := g.client().follow(1)
		g.write(4, mib-1000)
		var reading sync.WaitGroup
		reading.Go(func() {
			err := readUpTo(4)
			if err != nil {
				t.Error(err)
			}
		})
		synctest.Wait()
		held := g.budget.Usage().Held
		if held > budgetBytes+4*mib { // the last message that found room may be of any size
			t.Errorf("clients hold %d bytes", held)
		}
		reading.Wait()
		time.Sleep(time.Minute)
		if !slices.ContainsFunc(stalled, func(read func(int64) error) bool { return read(4) != nil }) {
			t.Error("no stalled client was disconnected")
		}
	})
}

// TestStalledStreamsOfBusyClientsGiveWay has clients that use their connections, but never read their watch streams.
func TestStalledStreamsOfBusyClientsGiveWay(t *testing.T) {
	onEachPath(t, func(t *testing.T, g *budgeted) {
		g.skipRelay()
		for range 12 {
			c := g.client()
			c.follow(1)
			go func() {
				for t.Context().Err() == nil {
					_ = c.put("now", nil) // it fails when the gateway closes the connection
					time.Sleep(300 * time.Millisecond)
				}
			}()
		}
		g.write(2, mib/4*3)
		time.Sleep(time.Second)
		readUpTo := g.client().follow(3)
		g.write(1, 10<<10)
		began := time.Now()
		g.must(readUpTo(3))
		if !g.path.json && time.Since(began) > 0 { // one message in JSON exceeds this small budget
			t.Errorf("a medium event has waited %v", time.Since(began))
		}
		g.write(1, mib/4*3)
		timeout := time.AfterFunc(2*time.Minute, func() { panic("the large event does not arrive") })
		defer timeout.Stop()
		g.must(readUpTo(4))
	})
}

func TestSlowUploadsLetOthersPass(t *testing.T) {
	onEachPath(t, func(t *testing.T, g *budgeted) {
		if g.path.json {
			t.Skip("this budget has no spare room for uploads in JSON")
		}
		close(g.release)
		var slow load
		for range 4 {
			c := g.client()
			c.slow.Store(true)
			slow.start(1, func() error { return c.put("k", randomValue(mib/2)) })
		}
		time.Sleep(2 * time.Second)
		for size, waitMax := range map[int]time.Duration{2 << 10: 0, 300 << 10: 2 * time.Second} {
			began := time.Now()
			g.must(g.client().put("k", randomValue(size)))
			if time.Since(began) > waitMax {
				t.Errorf("a put of %d bytes has waited %v", size, time.Since(began))
			}
		}
		slow.Wait()
		if slow.succeeded.Load() != 4 {
			t.Errorf("%d slow uploads have succeeded", slow.succeeded.Load())
		}
	})
}

// sendAhead sends requests that each get a response, and returns a channel that is closed when gRPC has taken all of them.
func sendAhead(stream pb.Watch_WatchClient, requests int) <-chan struct{} {
	refused := &pb.WatchCreateRequest{Key: []byte("b"), RangeEnd: []byte("a")}
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		for range requests {
			_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: refused}}) // Recv returns the error
		}
	}()
	return sent
}

func (c *client) watchStream() pb.Watch_WatchClient {
	stream, err := pb.NewWatchClient(c.grpc).Watch(c.t.Context())
	c.must(err)
	return stream
}

func onGRPC(t *testing.T, test func(t *testing.T, g *budgeted)) {
	onPaths(t, map[string]path{"gRPC": paths["gRPC"]}, test)
}

// clientv3 reads no response while it sends its cancels, so the gateway must take requests for as long as it has room.
func TestClientMaySendAllRequestsBeforeItReads(t *testing.T) {
	onGRPC(t, func(t *testing.T, g *budgeted) {
		const requests = 14_000 // more than the windows hold
		stream := g.client().watchStream()
		<-sendAhead(stream, requests)
		for range requests {
			_, err := stream.Recv()
			g.must(err)
		}
	})
}

func TestUnreadRepliesStayWithinTheBudget(t *testing.T) {
	onGRPC(t, func(t *testing.T, g *budgeted) {
		const requests = 40_000
		stream := g.client().watchStream()
		sendAhead(stream, requests)
		g.checkLimit()
		began := time.Now()
		for range requests {
			_, err := stream.Recv()
			g.must(err)
		}
		if time.Since(began) > 0 {
			t.Errorf("a client that reads again has waited %v", time.Since(began))
		}
	})
}

// A client that reads only after it has sent more than fits must not wait for ever, even if it uses its connection otherwise.
func TestClientThatSendsTooFarAheadIsDisconnected(t *testing.T) {
	onGRPC(t, func(t *testing.T, g *budgeted) {
		c := g.client()
		sent := sendAhead(c.watchStream(), 40_000)
		for range 200 {
			_ = c.put("now", nil) // it fails when the gateway closes the connection
			time.Sleep(300 * time.Millisecond)
		}
		select {
		case <-sent:
		default:
			t.Error("the client still waits")
		}
	})
}

// Other clients' unread replies leave no room. The requests of a stream with an unread event must still arrive at once.
func TestUnreadEventsDelayNoRequest(t *testing.T) {
	onGRPC(t, func(t *testing.T, g *budgeted) {
		stream := g.client().watchStream()
		create := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}}
		g.must(stream.Send(create))
		synctest.Wait()
		g.write(1, mib/4)
		synctest.Wait()
		sendAhead(g.client().watchStream(), 40_000)
		synctest.Wait()
		for range 4 {
			g.must(stream.Send(create))
		}
		synctest.Wait()
		g.write(1, 1)
		for events := 0; events < 1+5; {
			response, err := stream.Recv()
			g.must(err)
			events += len(response.Events)
		}
	})
}

// The requests of a JSON stream whose client does not read must stay at the client, instead of in the gateway's call to itself.
func TestRequestsOfAJSONStreamWaitAtTheClient(t *testing.T) {
	onPaths(t, map[string]path{"WebSocket": paths["WebSocket"]}, func(t *testing.T, g *budgeted) {
		const requests = 40_000
		dialer := websocket.Dialer{NetDialContext: g.client().http.Transport.(*http.Transport).DialContext}
		conn, response, err := dialer.Dial("ws://localhost/v3/watch", nil)
		g.must(err)
		response.Body.Close()
		var sent atomic.Int64
		go func() {
			for sent.Load() < requests && conn.WriteMessage(websocket.TextMessage, []byte(`{"create_request":{"key":"Yg==","range_end":"YQ=="}}`)) == nil {
				sent.Add(1)
			}
		}()
		synctest.Wait()
		if sent.Load() > 16_000 { // the budget has room for 12,000 responses
			t.Errorf("the gateway has taken %d requests", sent.Load())
		}
		for range requests {
			_, _, err = conn.ReadMessage()
			g.must(err)
		}
	})
}

func TestWatchersBeyondTheBudgetAreRefused(t *testing.T) {
	onEachPath(t, func(t *testing.T, g *budgeted) {
		c := g.client()
		long := randomValue(300 << 10)
		if g.path.socket { // the body never ends, so its decoder's buffer would reach the limit on unfinished requests first
			long = long[:10<<10]
		}
		for _, key := range [][]byte{long, []byte("k")} {
			for created := 0; c.create(key) == nil; created++ {
				if created*(len(key)+32<<10) > budgetBytes {
					t.Fatalf("%d watchers were created", created)
				}
			}
		}
		g.checkLimit()
		refused := g.counted("grpc_server_handled_total", "bidi_stream", "Unavailable")
		if refused != 2 {
			t.Errorf("%d streams were refused", refused)
		}
	})
}
