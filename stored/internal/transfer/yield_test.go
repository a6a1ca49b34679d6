package transfer

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
)

func TestTransferYieldsToASlowLogAndFinishes(t *testing.T) {
	const chunks, read = 1000, time.Millisecond
	reporting := func(slowest time.Duration, until time.Duration) LocalStatus {
		var first time.Time
		return func(context.Context) (*consensuspb.Status, error) {
			if first.IsZero() {
				first = time.Now()
			}
			if time.Since(first) >= until {
				return &consensuspb.Status{}, nil
			}
			return &consensuspb.Status{SlowestWrite: int64(slowest)}, nil
		}
	}
	hanging := func(ctx context.Context) (*consensuspb.Status, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	for name, c := range map[string]struct {
		local      LocalStatus
		read, want time.Duration
	}{
		"fast log":          {reporting(slowLogWrite/2, time.Hour), read, time.Second},
		"stalled log":       {reporting(time.Minute, time.Hour), read, 4 * time.Second},
		"log that recovers": {reporting(slowLogWrite, 2*time.Second), read, 2500 * time.Millisecond},
		"very slow reads":   {reporting(time.Minute, time.Hour), time.Second, 1100 * time.Second},
		"hanging daemon":    {hanging, read, 2 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			y, began := yielder{local: c.local}, time.Now()
			for range chunks {
				y.beginRead()
				time.Sleep(c.read)
				if err := y.endRead(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			if took := time.Since(began); took != c.want {
				t.Errorf("%s: the transfer took %v, want %v", name, took, c.want)
			}
		})
	}
}
