package backup

import (
	"maps"
	"strings"
	"testing"
	"time"
)

func TestPruningKeepsOnlyTheChainOfALostCluster(t *testing.T) {
	restartEmpty := func(f *fixture) { f.source.restoreTo(1) }
	overtake := func(f *fixture) {
		restartEmpty(f)
		f.load(12)
	}
	for name, c := range map[string]struct {
		change func(*fixture)
		kept   bool
	}{
		"restarted empty":               {restartEmpty, true},
		"restarted empty, and overtook": {overtake, true},
		"replaced, and compacted": {func(f *fixture) {
			overtake(f)
			f.source.cluster++
			f.source.compacted = 12
		}, true},
		"ended by release 0.9.0": {func(f *fixture) {
			restartEmpty(f)
			f.record(0)
			f.must(f.target.Delete(f.Context(), f.target.names(lostName)[0]))
		}, true},
		"compacted": {func(f *fixture) {
			f.load(4)
			f.source.compacted = 12
		}, false},
		"migrated": {func(f *fixture) { f.source.cluster++ }, false},
		"restored from this backup": {func(f *fixture) {
			plan, err := NewPlan(f.Context(), f.target, Point{})
			f.must(err)
			f.must(plan.RecordBump(f.Context(), Restored{Revision: 9}, "", 3))
			overtake(f)
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(f *fixture) {
				f.record(8)
				first, lost := f.wantComplete().Chain, f.source.at(9)
				c.change(f)
				f.config.BaseInterval, f.config.Retention = 2*time.Second, 5*time.Second
				f.record(60)
				f.load(2)
				f.source.compacted = f.source.revision() // a third chain follows
				f.record(60)
				if !c.kept {
					f.wantComplete()
					return
				}
				got, _, err := f.restore(f.target, Point{Chain: first})
				if ranges := f.wantIntact(f.target); err != nil || !maps.Equal(got.Keys, lost.Keys) || len(ranges) != 2 {
					f.Fatalf("the first chain restored %v, %v; the ranges are %+v", got, err, ranges)
				}
				if plan, err := NewPlan(f.Context(), f.target, Point{}); err != nil || len(plan.Candidates) != 2 {
					f.Fatalf("a restore does not offer the lost chain: %+v, %v", plan, err)
				}
				maps.DeleteFunc(f.target.files, func(name string, _ []byte) bool { return strings.HasPrefix(name, first) })
				f.record(4)
				f.wantComplete()
			})
		})
	}
}
