package main

import (
	"context"
	"errors"
	"testing"
	"time"
)

// overdue is a context whose deadline has passed, but whose timer has not fired yet.
type overdue struct{ context.Context }

func (overdue) Deadline() (time.Time, bool) { return time.Unix(0, 0), true }

func TestEndOfAMeasurementFailsNoCall(t *testing.T) {
	p := newPulse(1, func(ctx context.Context, _ int) error {
		if deadline, _ := ctx.Deadline(); time.Until(deadline) <= 0 { // as grpc-go does
			return context.DeadlineExceeded
		}
		return nil
	})
	p.beat(overdue{t.Context()}, 0, time.Now())
	if len(p.beats) != 1 || p.beats[0].failed {
		t.Errorf("got %+v, want one successful call", p.beats)
	}
}

func TestEndOfAMeasurementCancelsCalls(t *testing.T) {
	ctx, end := context.WithCancel(t.Context())
	p := newPulse(1, func(ctx context.Context, _ int) error {
		end()
		<-ctx.Done()
		if err := ctx.Err(); !errors.Is(err, context.Canceled) {
			t.Errorf("the call ended with %v", err)
		}
		return ctx.Err()
	})
	p.beat(ctx, 0, time.Now())
	if len(p.beats) != 0 {
		t.Errorf("the canceled call was recorded: %+v", p.beats)
	}
}
