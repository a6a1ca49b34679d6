package flow

import (
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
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
				if b.total > 96*mib {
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
