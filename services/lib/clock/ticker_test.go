package clock_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

// expectTicks receives one tick for each offset. The clock of a synctest bubble starts at a whole minute.
func expectTicks(t *testing.T, ticker clock.Ticker, start time.Time, milliseconds ...int64) {
	t.Helper()
	for _, want := range milliseconds {
		if got := (<-ticker.C()).Sub(start).Milliseconds(); got != want {
			t.Fatalf("tick at %d ms, want %d ms", got, want)
		}
	}
}

func TestRealTickerIsAlignedAndDropsMissedTicks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		time.Sleep(37 * time.Millisecond)
		ticker := clock.Real().Ticker(100 * time.Millisecond)
		defer ticker.Stop()
		expectTicks(t, ticker, start, 100, 200)
		time.Sleep(350 * time.Millisecond)
		expectTicks(t, ticker, start, 300, 600)
	})
}

func TestSlowRealTickerIsNotAligned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		time.Sleep(37 * time.Millisecond)
		ticker := clock.Real().Ticker(time.Minute)
		defer ticker.Stop()
		expectTicks(t, ticker, start, 60_037)
	})
}

func TestSetPhaseShiftsTicksWithoutDelayingThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		ticker := clock.Real().Ticker(100 * time.Millisecond)
		clock.SetPhase(ticker, 30*time.Millisecond)
		expectTicks(t, ticker, start, 30, 130)
		clock.SetPhase(ticker, 0)
		expectTicks(t, ticker, start, 200, 300)

		ticker.Stop()
		clock.SetPhase(ticker, 30*time.Millisecond)
		select {
		case <-ticker.C():
			t.Fatal("a stopped ticker fired")
		case <-time.After(time.Second):
		}
	})
}
