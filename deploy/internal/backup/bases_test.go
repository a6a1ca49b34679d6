package backup

import (
	"errors"
	"testing"
	"time"
)

func TestChainSurvivesCompactionsDuringItsFirstUpload(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.target.baseDelay = 10 * time.Second
		stop := f.start()
		for range 15 {
			previous := f.source.revision()
			f.load(4)
			f.source.with(func() { f.source.compacted = previous })
		}
		f.must(stop())
		if r := f.wantComplete(); r.FirstRevision != 1 {
			f.Fatalf("got %+v, want a range from revision 1", r)
		}
	})
}

func TestChainCountsOnlyAfterItsFirstUpload(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.target.baseDelay = time.Minute
		stop := f.start()
		f.load(40)
		if f.metric("lag_seconds") < 10 || f.metric("revision") != 0 || f.writer.Health() == nil {
			f.Fatalf("the writer reports revision %v and a lag of %v without a base", f.metric("revision"), f.metric("lag_seconds"))
		}
		f.must(stop())
		if _, _, err := List(f.Context(), f.target); !errors.Is(err, ErrNoBackup) {
			f.Fatalf("got %v, want %v", err, ErrNoBackup)
		}
		f.target.baseDelay = 0
		f.record(4)
		f.wantComplete()
	})
}

func TestEmptiedTargetGetsANewBase(t *testing.T) {
	simulate(t, func(f *fixture) {
		stop := f.start()
		f.load(4)
		f.target.with(func() { clear(f.target.files) })
		f.load(4)
		time.Sleep(baseCheckInterval)
		f.load(4)
		f.must(stop())
		f.wantRestore(f.target, Point{}, f.source.revision())
	})
}
