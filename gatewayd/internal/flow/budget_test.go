package flow

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/services/errs"
)

// TestNoKindKeepsAnotherOut fills a Budget with any two kinds. Each other kind must still have room, and the sum must
// stay bounded when all kinds then take theirs.
func TestNoKindKeepsAnotherOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refusable := []kind{calls, streams, backlog, responses, reserve}
		for _, first := range refusable[:4] {
			for _, second := range refusable[:4] {
				b := NewBudget(64*mib, mib, nil)
				b.ticking = true
				b.addLocked(first, b.roomLocked(first))
				b.addLocked(second, b.roomLocked(second))
				b.addLocked(uploads, 16*mib)
				for _, k := range refusable {
					room := b.roomLocked(k)
					if k != first && k != second && room < 4*mib {
						t.Errorf("after the kinds %d and %d, kind %d has room for %d bytes", first, second, k, room)
					}
					b.addLocked(k, max(room, 0))
				}
				if b.total > 108*mib {
					t.Errorf("after the kinds %d and %d, all hold %d MiB", first, second, b.total/mib)
				}
			}
		}
	})
}

func TestBurstLeavesRoomForFurtherStreams(t *testing.T) {
	b := NewBudget(64*mib, mib, nil)
	b.ticking = true
	b.addLocked(streams, 24*mib)
	b.addLocked(calls, b.roomLocked(calls))
	b.addLocked(uploads, 16*mib)
	room := b.roomLocked(streams)
	if room < 8*mib {
		t.Errorf("streams have room for %d bytes", room)
	}
}

func TestOneConnectionLeavesRoomToOthers(t *testing.T) {
	b := NewBudget(64*mib, mib, slog.New(slog.DiscardHandler))
	begin := func(conn *intake) error {
		return (&Call{budget: b, conn: conn, method: methodOf(watch)}).begin(&listener.Conn{}, 0)
	}
	heavy := &intake{}
	for begin(heavy) == nil {
		if b.total > b.bytesMax {
			t.Fatal("the connection has no limit")
		}
	}
	if b.total < 31*mib || begin(&intake{}) != nil {
		t.Errorf("one connection holds %d MiB, and %d streams were refused", b.total/mib, b.refusals)
	}
}

func TestFewStreamsReadAheadAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBudget(64*mib, mib, nil)
		var readers sync.WaitGroup
		for range 10 {
			readers.Go(func() {
				done, err := (&Call{budget: b}).ReadAhead(t.Context(), 8*mib)
				if err != nil {
					t.Error(err)
					return
				}
				defer done()
				time.Sleep(time.Minute)
			})
		}
		synctest.Wait()
		during := b.Usage().Held
		readers.Wait()
		if during != 16*mib || b.Usage().Held != 0 {
			t.Errorf("the readers hold %d bytes, and %d afterwards", during, b.Usage().Held)
		}
		time.Sleep(time.Minute)
	})
}

// A connection whose streams nothing ends shows both limits: the pacing stops at a few streams, and gives up slowly.
func TestStreamsOfNetHTTPArePacedDuringAnOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wire := bytes.NewBufferString(http2.ClientPreface)
		frames := http2.NewFramer(wire, nil)
		for id := uint32(1); id < 200; id += 2 {
			frames.WriteHeaders(http2.HeadersFrameParam{StreamID: id, EndHeaders: true})
		}
		server, client := net.Pipe()
		go func() {
			defer client.Close()
			client.Write(wire.Bytes())
		}()
		u := NewUnfinished(0, mib, true, nil)
		u.Budget.refusedAt.Store(new(time.Now()))
		c := &http2Conn{Conn: server, intake: &intake{limit: u}, in: listener.ClientFrames(), excessMax: excessStreamsMin, open: map[uint32]struct{}{}}
		go func() {
			for err := error(nil); err == nil; {
				_, err = c.Read(make([]byte, 3))
			}
		}()
		time.Sleep(excessWaitMax / 2)
		paced := c.excess()
		time.Sleep(time.Minute)
		if paced != excessStreamsMin+1 || c.excess() != 100 {
			t.Errorf("%d streams were read at first, and %d in the end", paced, c.excess())
		}
	})
}

func TestLargeMessagesLeaveRoomForMediumOnes(t *testing.T) {
	b := NewBudget(64*mib, mib, nil)
	b.ticking = true
	for _, cost := range []int64{mib, mediumBytesMax + 1, mediumBytesMax} {
		queued := 0
		for c := (&Call{budget: b}); c.MayQueue(cost) && b.total < b.bytesMax; c = (&Call{budget: b}) {
			c.Queue(cost)
			queued++
		}
		if b.total > b.ceiling()+mediumBytesMax || (cost == mediumBytesMax && queued < 30) {
			t.Errorf("%d messages of %d bytes were queued, and all hold %d bytes", queued, cost, b.total)
		}
	}
}

func TestCallInTheReserveDoesNotWaitForRoom(t *testing.T) {
	b := NewBudget(64*mib, mib, nil)
	b.ticking = true
	b.addLocked(calls, b.roomLocked(calls))
	c := &Call{budget: b, conn: &intake{}, method: methodOf(put)}
	err := c.begin(&listener.Conn{}, 0)
	if err != nil {
		t.Fatal(err)
	}
	ctx := context.WithValue(t.Context(), callKey{}, c)
	err = (&Unsent{BytesMax: mib, WaitingBytesMax: mib, Budget: b}).Claim(ctx).Wait(ctx, 0)
	if !errors.Is(err, errs.ErrTooManyRequests) {
		t.Errorf("the wait has ended with %v", err)
	}
}
