package leasefeed

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/stored/internal/apply"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
)

// TestOnlyBarePositionsLinger. The clock is the test's.
func TestOnlyBarePositionsLinger(t *testing.T) {
	for name, c := range map[string]struct {
		effects     apply.Effects
		comes, told time.Duration // after the last message
	}{
		"a position":        {told: positionEvery},
		"one after a pause": {comes: time.Second, told: time.Second},
		"a lease":           {effects: apply.Effects{Leases: []*storepb.LeaseChange{{Id: 1}}}},
		"a claim":           {effects: apply.Effects{Claimed: true}},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := NewFeed(mvcc.New(nil, nil, mvcc.View{}))
			s, view := f.subscribe(positionEvery)
			began := time.Now()
			time.AfterFunc(c.comes, func() {
				f.Add(&apply.Effects{}, &view)
				f.Add(&c.effects, &view)
			})
			if err := s.wait(t.Context()); err != nil || time.Since(began) != c.told {
				t.Errorf("%s is told after %v, want %v; %v", name, time.Since(began), c.told, err)
			}
		})
	}
}

func TestRequestedPositionIsReportedOnceApplied(t *testing.T) {
	const interval, entryEvery = time.Second, time.Millisecond
	for name, c := range map[string]struct {
		wanted logid.Index
		after  time.Duration
	}{
		"no request":      {0, interval},
		"already applied": {1, 0},
		"applied later":   {3, 2 * entryEvery},
		"never applied":   {9, interval},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := NewFeed(mvcc.New(nil, nil, mvcc.View{}))
			s, _ := f.subscribe(interval)
			add := func(index logid.Index) {
				var view mvcc.View
				view.Log.Index = index
				f.Add(&apply.Effects{}, &view)
			}
			add(1)
			f.want(s, c.wanted)
			time.AfterFunc(entryEvery, func() { add(2) })
			time.AfterFunc(2*entryEvery, func() { add(3) })
			began := time.Now()
			if err := s.wait(t.Context()); err != nil || time.Since(began) != c.after {
				t.Errorf("%s: reported after %v, want %v; %v", name, time.Since(began), c.after, err)
			}
		})
	}
}
