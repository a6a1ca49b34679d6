package store

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/proto/storepb"
)

// sendFunc is a stream whose store runs inside Send.
type sendFunc struct {
	storepb.Store_ReadClient
	send func(*storepb.ReadBatch)
}

func (s sendFunc) Send(b *storepb.ReadBatch) error {
	s.send(b)
	return nil
}

func (l *link) respond(b *storepb.ReadBatch) {
	var results storepb.ReadResults
	for _, r := range b.Reads {
		results.Results = append(results.Results, &storepb.ReadResult{Id: r.Id})
	}
	_ = l.onResults(&results) // never fails
}

func (l *link) ask(ctx context.Context, read *storepb.ReadRequest, floor Floor) (Result, error) {
	q := l.submit(ctx, read, floor)
	return q.wait(ctx, q.overdue)
}

// queueRead adds a read, and reports whether its caller would have to send it.
func (l *link) queueRead(t *testing.T) bool {
	_, batch, err := l.enqueue(&question{request: &storepb.ReadRequest{}, done: make(chan struct{}, 1)})
	if err != nil {
		t.Fatal(err)
	}
	return batch != nil
}

// usedLink returns a link without goroutines. Its sender has sent one batch of the given size, and waits.
func usedLink(t *testing.T, reads int, send func(*link, *storepb.ReadBatch)) *link {
	l := newLink(NewReader(ReaderConfig{}, nil, nil), 1)
	l.setStream(sendFunc{send: func(b *storepb.ReadBatch) { send(l, b) }})
	for range reads {
		l.queueRead(t)
	}
	l.respond(l.gather())
	l.gather()
	return l
}

// A gateway admits more than 32 transactions at a time, and each may be slow.
func TestUnansweredReadsLeaveRoomForAnotherBatch(t *testing.T) {
	l := usedLink(t, 2, nil)
	for unanswered := range 48 {
		l.queueRead(t)
		if l.gather() == nil {
			t.Fatalf("a read waits behind %d unanswered reads", unanswered)
		}
	}
}

func TestLoneReadNeedsNoOtherGoroutine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := usedLink(t, 1, (*link).respond)
		for range 3 {
			if _, err := l.ask(t.Context(), &storepb.ReadRequest{}, Floor{}); err != nil || len(l.wake) != 0 {
				t.Errorf("the sender has %d wake-ups: %v", len(l.wake), err)
			}
		}
	})
}

func TestCallerLeavesABusyLinkToTheSender(t *testing.T) {
	if usedLink(t, 2, nil).queueRead(t) {
		t.Error("a caller sends after a batch of several reads")
	}
	l := usedLink(t, 1, nil)
	l.setStream(nil)
	if l.queueRead(t) {
		t.Error("a caller sends without a stream")
	}
	l = usedLink(t, 1, func(*link, *storepb.ReadBatch) {})
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	l.queueRead(t)
	l.callerSent()
	if _, err := l.ask(ctx, &storepb.ReadRequest{}, Floor{}); !errors.Is(err, context.DeadlineExceeded) || l.queueRead(t) {
		t.Errorf("a caller sends behind a batch without a response: %v", err)
	}
}

func TestOnlyOneGoroutineSendsAtATime(t *testing.T) {
	l := usedLink(t, 1, func(l *link, b *storepb.ReadBatch) {
		l.respond(b)
		if l.queueRead(t) || l.gather() != nil {
			t.Error("a second batch is sent during a caller's Send")
		}
	})
	if _, err := l.ask(t.Context(), &storepb.ReadRequest{}, Floor{}); err != nil {
		t.Fatal(err)
	}
	if len(l.wake) != 1 || l.gather() == nil {
		t.Error("the sender did not continue with the second read")
	}
}

func TestTickerRunsOnlyWhileTheLinkIsUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := usedLink(t, 1, func(*link, *storepb.ReadBatch) {})
		ticks := make(chan struct{}, 100)
		go func() {
			for {
				select {
				case <-l.ticker.C:
					ticks <- struct{}{}
					l.onTick()
					l.markOverdue(slowTicks + 1)
				case <-t.Context().Done():
					return
				}
			}
		}()
		time.Sleep(10 * time.Second)
		if len(ticks) > 2 {
			t.Errorf("an unused link ticked %d times", len(ticks))
		}
		began := time.Now()
		_, err := l.ask(t.Context(), &storepb.ReadRequest{}, Floor{})
		if took := time.Since(began); !errors.Is(err, errOverdue) || took != l.reader.config.SlowAfter {
			t.Errorf("a read at a silent store ended after %v: %v", took, err)
		}
	})
}

func TestWithdrawnReadIsCanceledAtTheStore(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	var id uint64
	l := usedLink(t, 1, func(_ *link, b *storepb.ReadBatch) {
		id = b.Reads[0].Id
		cancel()
	})
	_, err := l.ask(ctx, &storepb.ReadRequest{}, Floor{})
	if !errors.Is(err, context.Canceled) || len(l.wake) != 1 {
		t.Fatalf("the sender has %d wake-ups: %v", len(l.wake), err)
	}
	canceled := l.gather().GetCanceled()
	if len(canceled) != 1 || canceled[0] != id || l.gather() != nil {
		t.Errorf("the sender cancels %v, want %d once", canceled, id)
	}
}
