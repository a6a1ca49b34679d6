package flow

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

const keepAlive = pb.Lease_LeaseKeepAlive_FullMethodName

// estimating returns a Budget that measures nothing, in a process that needs only what its clients hold.
func estimating() *Budget {
	limits := Limits{Process: processBytes, Share: processBytes / 2, Unsent: processBytes, Message: mib, Other: func() int64 { return 0 }}
	return NewBudget(limits, slog.New(slog.DiscardHandler))
}

// open begins a call, and waits for its admission.
func (p *process) open(ctx context.Context, conn *intake, name string) error {
	c := p.call(conn, name)
	err := c.begin(0)
	if err == nil {
		err = c.awaitAdmission(ctx)
	}
	if err != nil {
		c.end()
	}
	return err
}

// provenConn returns a connection that has completed a call.
func provenConn() *intake {
	c := estimating().call(&intake{}, put)
	_ = c.begin(0) // an empty Budget refuses nothing
	c.end()
	return c.conn
}

func TestOrderOfRefusals(t *testing.T) {
	for live, want := range map[int64][]string{
		220: {"watch", "put", "keep-alive", "lone put", "lone keep-alive", "first keep-alive"},
		230: {"keep-alive", "lone put", "lone keep-alive", "first keep-alive"},
		250: {"lone put", "lone keep-alive"},
		330: {"lone keep-alive"},
		340: nil,
	} {
		inProcess(t, 0, func(t *testing.T, p *process) {
			proxy := &intake{}
			for _, name := range slices.Repeat([]string{watch, put, keepAlive}, 900) { // more than is guaranteed
				err := p.open(t.Context(), proxy, name)
				if err != nil {
					t.Fatal(err)
				}
			}
			p.settle(live * mib)
			var admitted []string
			try := func(what string, conn *intake, name string) {
				if p.open(t.Context(), conn, name) == nil {
					admitted = append(admitted, what)
				}
			}
			try("watch", &intake{}, watch)
			try("put", proxy, put)
			try("keep-alive", proxy, keepAlive)
			try("lone put", &intake{}, put)
			try("lone keep-alive", provenConn(), keepAlive)
			try("first keep-alive", &intake{}, keepAlive)
			if !slices.Equal(admitted, want) {
				t.Errorf("at %d MiB, the Budget admits %q, want %q", live, admitted, want)
			}
		})
	}
}

// clientv3 ends its watches and leases unless the refusal of a call that they depend on has the code Unavailable.
func TestRefusalsThatClientsMustRetry(t *testing.T) {
	for name, want := range map[string]bool{watch: true, keepAlive: true, pb.Auth_Authenticate_FullMethodName: true, put: false} {
		inProcess(t, 2*processBytes, func(t *testing.T, p *process) {
			p.hold(methodOf(name).kind, p.guarantee())
			err := p.open(t.Context(), &intake{}, name)
			if err == nil || (status.Code(err) == codes.Unavailable) != want {
				t.Errorf("%s: got %v, want a refusal with the code Unavailable: %t", name, err, want)
			}
		})
	}
}

// A storm of new connections must not multiply the room for lone calls.
func TestOnlyAProvenConnectionHasASecondLoneCall(t *testing.T) {
	inProcess(t, 250*mib, func(t *testing.T, p *process) {
		p.hold(calls, p.guarantee())
		for _, conn := range []*intake{{}, provenConn()} {
			first, second := p.open(t.Context(), conn, put), p.open(t.Context(), conn, put)
			if first != nil || (second == nil) != conn.proven {
				t.Errorf("with proven = %v, the calls got %v and %v", conn.proven, first, second)
			}
		}
	})
}

// The bytes of these requests are within a connection's allowance, but gRPC's queue takes far more.
func TestTinyRequestsSentAheadCountAsUnfinished(t *testing.T) {
	for live, want := range map[int64]bool{0: false, processBytes: true} {
		inProcess(t, live, func(t *testing.T, p *process) {
			for range 450 {
				server, _ := net.Pipe()
				c := &grpcCall{opened: true, buffered: 7 * queuedRequestsMax, complete: queuedRequestsMax}
				c.budget = p.Budget
				c.conn = p.Budget.open(server)
				c.method = methodOf(keepAlive)
				c.countLocked()
			}
			if (p.Usage().Refusals > 0) != want {
				t.Errorf("at %d MiB, %d connections were closed", live/mib, p.Usage().Refusals)
			}
		})
	}
}

// Work that arrives in waves can keep the estimates high for longer than a client may stall.
func TestEstimatesAloneCloseNoConnection(t *testing.T) {
	for live, want := range map[int64]bool{100 * mib: false, 200 * mib: true} {
		inProcess(t, live, func(t *testing.T, p *process) {
			p.gauge.collect = func() {}
			server, _ := net.Pipe()
			c := p.call(p.Budget.open(server), watch)
			c.owe(true)
			p.mu.Lock()
			c.addLocked(ahead, 100*mib)
			p.mu.Unlock()
			time.Sleep(time.Minute)
			if c.conn.closed.Load() != want {
				t.Errorf("at %d MiB, the connection was closed: %v", live/mib, !want)
			}
		})
	}
}

// Leases or caches can take all of the budget.
func TestEachKindHasAGuarantee(t *testing.T) {
	inProcess(t, 2*processBytes, func(t *testing.T, p *process) {
		for name, want := range map[string]int{put: 683, watch: 342, keepAlive: 342} {
			proxy, admitted := &intake{}, 0
			for admitted <= want && p.open(t.Context(), proxy, name) == nil {
				admitted++
			}
			if admitted != want {
				t.Errorf("%s: %d calls were admitted, want %d", name, admitted, want)
			}
		}
		if !p.call(&intake{}, watch).MayQueue(100 * mib) {
			t.Error("a large event has no room")
		}
	})
}

func TestOneConnectionMayUseAllRoom(t *testing.T) {
	inProcess(t, 0, func(t *testing.T, p *process) {
		proxy := &intake{}
		for range 224 * mib / putBytes {
			err := p.open(t.Context(), proxy, put)
			if err != nil {
				t.Fatalf("with %d MiB: %v", p.Usage().Held/mib, err)
			}
		}
	})
}

func TestStreamOutwaitsASlowMeasurement(t *testing.T) {
	inProcess(t, 20*mib, func(t *testing.T, p *process) {
		p.gauge.collect = func() {}
		p.hold(streams, processBytes)
		time.AfterFunc(2*patience, func() { p.settle(20 * mib) })
		err := p.open(t.Context(), &intake{}, watch)
		if err != nil {
			t.Error(err)
		}
		time.Sleep(time.Minute)
	})
}

func TestRepeatedRefusalsBackOff(t *testing.T) {
	inProcess(t, 230*mib, func(t *testing.T, p *process) {
		p.hold(streams, p.guarantee())
		conn := provenConn()
		var waits []time.Duration
		try := func() {
			began := time.Now()
			_ = p.open(t.Context(), conn, watch) // the wait shows the result
			waits = append(waits, time.Since(began)/time.Second)
		}
		for range 8 {
			try()
		}
		p.settle(0)
		try()
		p.settle(230 * mib)
		try()
		if !slices.Equal(waits, []time.Duration{3, 3, 3, 6, 12, 24, 48, 60, 0, 3}) {
			t.Errorf("the streams have waited %d seconds", waits)
		}
	})
}

// Behind a proxy, one client can find room while the others are still being refused.
func TestBackoffLastsWhileOtherStreamsWait(t *testing.T) {
	inProcess(t, 230*mib, func(t *testing.T, p *process) {
		p.hold(streams, p.guarantee())
		proxy := provenConn()
		for range 8 {
			_ = p.open(t.Context(), proxy, watch) // it is refused
		}
		err := p.call(proxy, watch).begin(0)
		p.settle(0)
		err = errors.Join(err, p.open(t.Context(), proxy, watch))
		if err != nil {
			t.Fatal(err)
		}
		p.settle(230 * mib)
		began := time.Now()
		err = p.open(t.Context(), proxy, watch)
		if !errors.Is(err, errShort) || time.Since(began) != backoffMax {
			t.Errorf("the next stream has ended after %v with %v", time.Since(began), err)
		}
	})
}

func TestDeferredStreamsAreLimited(t *testing.T) {
	inProcess(t, 230*mib, func(t *testing.T, p *process) {
		p.hold(streams, p.guarantee())
		p.settle(230 * mib)
		proxy, waiting := &intake{}, 0
		for waiting < 10_000 && p.call(proxy, watch).begin(0) == nil {
			waiting++
		}
		if int64(waiting) != p.guarantee()/deferredBytes {
			t.Errorf("%d streams wait", waiting)
		}
		err := p.call(provenConn(), watch).begin(0)
		if err != nil {
			t.Errorf("the stream of another connection is refused at once: %v", err)
		}
	})
}

func TestRefusalIsAFindingForAWhile(t *testing.T) {
	inProcess(t, 2*processBytes, func(t *testing.T, p *process) {
		p.hold(streams, p.guarantee())
		before := len(p.Findings())
		err := p.open(t.Context(), &intake{}, watch)
		during := len(p.Findings())
		time.Sleep(time.Minute)
		if !errors.Is(err, errShort) || before != 0 || during != 1 || len(p.Findings()) != 0 || p.Usage().Refusals != 1 {
			t.Errorf("after %v, the findings went from %d to %d and %d", err, before, during, len(p.Findings()))
		}
	})
}

func TestStreamsReadAheadAsFarAsThereIsRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := estimating()
		var readers sync.WaitGroup
		for range 50 {
			readers.Go(func() {
				c := b.call(&intake{}, watch)
				defer c.EndReadAhead()
				err := c.ReadAhead(t.Context(), 4*mib)
				if err != nil {
					t.Error(err)
				}
				time.Sleep(time.Minute)
			})
		}
		synctest.Wait()
		during := b.Usage().Held
		readers.Wait()
		if during != b.bytesAt(aheadLevel)/(12*mib)*(12*mib) || b.Usage().Held != 0 {
			t.Errorf("the readers hold %d bytes, and %d afterwards", during, b.Usage().Held)
		}
	})
}

func TestReadAheadLeavesRoomForCalls(t *testing.T) {
	for name, test := range map[string]struct{ live, streams, streamBytes, want int64 }{
		"streams up to their level":         {live: 16 * mib, streams: 16, streamBytes: 4 * mib, want: 48 * mib},
		"a first stream beyond all levels":  {live: 170 * mib, streams: 1, streamBytes: 20 * mib, want: 48 * mib},
		"a shortage that has another cause": {live: 200 * mib, streams: 1, streamBytes: 20 * mib, want: 24 * mib},
		"ample memory":                      {live: 16 * mib, streams: 1, streamBytes: 4 * mib, want: 196 * mib},
	} {
		inProcess(t, test.live, func(t *testing.T, p *process) {
			for range test.streams {
				err := p.call(&intake{}, watch).ReadAhead(t.Context(), test.streamBytes)
				if err != nil {
					t.Fatal(err)
				}
			}
			proxy, admitted := &intake{}, int64(0)
			for admitted < processBytes && p.open(t.Context(), proxy, pb.KV_Range_FullMethodName) == nil {
				admitted += callBytes
			}
			if admitted != test.want {
				t.Errorf("%s: calls of %d KiB were admitted, want %d KiB", name, admitted>>10, test.want>>10)
			}
		})
	}
}

// A connection whose streams nothing ends shows both limits: the pacing stops at a few streams, and gives up slowly.
func TestStreamsOfNetHTTPArePaced(t *testing.T) {
	const streams = 300
	for overload, want := range map[bool]int64{false: excessStreams + 1, true: excessStreamsMin + 1} {
		synctest.Test(t, func(t *testing.T) {
			wire := bytes.NewBufferString(http2.ClientPreface)
			frames := http2.NewFramer(wire, nil)
			for i := range uint32(streams) {
				frames.WriteHeaders(http2.HeadersFrameParam{StreamID: 2*i + 1, EndHeaders: true})
			}
			server, client := net.Pipe()
			go func() {
				defer client.Close()
				client.Write(wire.Bytes())
			}()
			u := estimating()
			if overload {
				u.countRefusal()
			}
			c := &http2Conn{Conn: server, intake: &intake{budget: u}, in: listener.ClientFrames(), open: map[uint32]struct{}{}}
			go func() {
				for err := error(nil); err == nil; {
					_, err = c.Read(make([]byte, 3))
				}
			}()
			time.Sleep(excessWaitMax / 2)
			paced := c.excess()
			time.Sleep(time.Minute)
			if paced != want || c.excess() != streams {
				t.Errorf("%d streams were read at first, and %d in the end", paced, c.excess())
			}
		})
	}
}

func TestStreamsOfNetHTTPCloseOnlyAnUnreadConnectionWithoutMemory(t *testing.T) {
	for _, test := range []struct {
		live           int64
		unread, closed bool
	}{{processBytes - mib, true, false}, {processBytes + mib, false, false}, {processBytes + mib, true, true}} {
		inProcess(t, test.live, func(t *testing.T, p *process) {
			server, _ := net.Pipe()
			conn := p.Budget.open(server)
			defer conn.Close()
			c := &http2Conn{Conn: conn, intake: conn, open: map[uint32]struct{}{}}
			if test.unread {
				go c.Write([]byte{0})
				synctest.Wait()
			}
			for id := range uint32(2 * excessStreams) {
				c.open[id] = struct{}{}
				c.awaitExcess()
			}
			if conn.closed.Load() != test.closed {
				t.Errorf("%+v: the connection was closed: %v", test, !test.closed)
			}
		})
	}
}

func TestLargeMessagesLeaveRoomForMediumOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := estimating()
		for _, cost := range []int64{mib, mediumBytesMax + 1, mediumBytesMax} {
			queued := 0
			for c := (&Call{budget: b}); c.MayQueue(cost) && b.Usage().Held < processBytes; c = (&Call{budget: b}) {
				c.Queue(cost)
				queued++
			}
			held := b.Usage().Held
			if held > b.bytesAt(waitLevel)+mediumBytesMax || (cost == mediumBytesMax && queued < 30) {
				t.Errorf("%d messages of %d bytes were queued, and all hold %d bytes", queued, cost, held)
			}
		}
	})
}
