package flow

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/services/lib/errs"
)

// slowLists lets several clients read a list that the server builds at 1 MiB a second. It returns the most MiB that the lists
// have held together.
func slowLists(t *testing.T, b *Budget, clients int, mebibytes int64, json bool) int64 {
	var held, peak atomic.Int64
	var all sync.WaitGroup
	for range clients {
		call, ctx := newCaller(t, b).begin()
		if json {
			call.requestID = 1
		}
		all.Go(func() {
			defer call.end()
			ctx, cancel := context.WithTimeout(ctx, 24*time.Hour)
			defer cancel()
			claim := b.Claim(ctx)
			var built int64
			for built < mebibytes {
				if claim.Grow((built+1)*mib, 0) == nil {
					built++
					b.mu.Lock()
					peak.Store(max(peak.Load(), held.Add(1)))
					b.mu.Unlock()
					time.Sleep(time.Second)
					continue
				}
				held.Add(-built)
				built = 0
				if claim.Wait(ctx) != nil {
					t.Error("a list has found no room")
					return
				}
			}
			held.Add(-built)
		})
	}
	all.Wait()
	time.Sleep(time.Minute) // the ticks end
	return peak.Load()
}

func TestSlowServerIsNoFrozenClient(t *testing.T) {
	withoutBudget(t, func(t *testing.T, b *Budget) {
		const size = 30
		peak := slowLists(t, b, 12, size, false)
		if peak > 5*size { // a wait is for a quarter of the limit, and there is one overdraft
			t.Errorf("the lists have held %d MiB", peak)
		}
	})
}

func TestListsWaitForEachOtherWhileTheyGrow(t *testing.T) {
	for _, json := range []bool{false, true} {
		inProcess(t, 20*mib, func(t *testing.T, p *process) {
			p.limits.Unsent = processBytes
			size, want := int64(100), int64(processBytes/32*waitLevel/mib)
			if json {
				size /= copiesOnTheWay
				want /= copiesOnTheWay
			}
			want += 12 * answerBytesMax / mib // each list begins as an answer
			peak := slowLists(t, p.Budget, 12, size, json)
			if peak > want {
				t.Errorf("JSON %t: the lists have held %d MiB", json, peak)
			}
		})
	}
}

func TestListsBeyondTheirShareTakeTurns(t *testing.T) {
	inProcess(t, 20*mib, func(t *testing.T, p *process) {
		newCaller(t, p.Budget).respond(40 * mib)()
		p.limits.Unsent = 64 * mib
		holder := p.hold(lists, 120*mib)
		start := func() (*Call, *Claim) {
			call, ctx := newCaller(t, p.Budget).begin()
			return call, p.Claim(ctx)
		}
		large, first := start()
		other, second := start()
		if first.Grow(20*mib, 0) != nil || first.Grow(70*mib, 0) != nil {
			t.Error("the first list does not get the overdraft")
		}
		// A list that waits for too little is soon dropped again, and its work is lost.
		if !errors.Is(second.Grow(3*mib, 0), ErrNoRoom) || second.wanted != 40*mib {
			t.Errorf("the second list does not wait for the size of the last one, but for %d MiB", second.wanted/mib)
		}
		if !errors.Is(first.Grow(80*mib, 0), ErrNoRoom) {
			t.Error("the overdraft has no limit")
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if second.Wait(ctx) != nil {
			t.Error("a dropped list keeps the overdraft")
		}
		holder.end()
		large.end()
		other.end()
		time.Sleep(time.Minute) // the ticks end
	})
}

func TestResponseNeedsMemoryForAllItsCopies(t *testing.T) {
	for name, c := range map[string]struct {
		json        bool
		bytes, keys int64
		fits        bool
	}{
		"gRPC":                 {false, 100 * mib, 1e6, true},
		"larger gRPC":          {false, 101 * mib, 0, false},
		"JSON":                 {true, 28 * mib, 0, true},
		"larger JSON":          {true, 41 * mib, 0, false},
		"JSON with small keys": {true, 10 * mib, 500_000, false},
	} {
		limits := Limits{Process: processBytes, Share: processBytes, Unsent: processBytes, Other: func() int64 { return processBytes - 100*mib }}
		synctest.Test(t, func(t *testing.T) {
			b := NewBudget(limits, slog.New(slog.DiscardHandler))
			call, ctx := newCaller(t, b).begin()
			if c.json {
				call.requestID = 1
			}
			err := b.Claim(ctx).Grow(c.bytes, c.keys)
			if (err == nil) != c.fits || (err != nil && !errors.Is(err, errs.ErrAnswerTooLarge)) {
				t.Errorf("%s: a read gets %v", name, err)
			}
			if b.Claim(ctx).Fits(c.bytes, c.keys) != (c.fits || !c.json) { // gRPC needs no copy
				t.Errorf("%s: the result for a write is wrong", name)
			}
			call.end()
			time.Sleep(time.Minute)
		})
	}
}
