package daemon

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"testing/synctest"
	"time"
)

func TestSpareProcsAreLentWhileAskedFor(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	synctest.Test(t, func(t *testing.T) {
		s := spare{procs: true}
		for range 5 {
			s.lend(true)
			time.Sleep(spareFor * 3 / 4) // synctest's clock
			if got := runtime.GOMAXPROCS(0); got != runtime.NumCPU()+spareProcs {
				t.Errorf("%d processors on %d cores", got, runtime.NumCPU())
			}
		}
		time.Sleep(2 * spareFor)
		if got := runtime.GOMAXPROCS(0); got > runtime.NumCPU() {
			t.Errorf("still %d processors on %d cores", got, runtime.NumCPU())
		}
	})
	t.Setenv("GOMAXPROCS", "2")
	t.Setenv("GOMEMLIMIT", "1GiB")
	if s := newSpare(); s.procs || s.heap {
		t.Error("the operator's settings would be changed")
	}
}

func TestSpareHeapIsRoomAndNotGarbage(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(100))
	defer runtime.KeepAlive(make([]byte, ballastBytes))
	runtime.GC()
	synctest.Test(t, func(t *testing.T) {
		s := spare{heap: true}
		for range 50 {
			s.lend(true)
			runtime.KeepAlive(make([]byte, 4<<20))
			time.Sleep(heapLookEvery) // synctest's clock
			synctest.Wait()
			if now, goal := read("/memory/classes/heap/objects:bytes"), read("/gc/heap/goal:bytes"); now > 3*ballastBytes || goal < now+spareBytes/2 {
				t.Errorf("a heap of %d MB, its goal at %d", now>>20, goal>>20)
			}
		}
		time.Sleep(2 * spareFor)
		if got := read("/gc/gogc:percent"); got != 100 {
			t.Errorf("GOGC stays at %d", got)
		}
	})
}

func TestCollectionWaitsForAFlushAndForMoreOfAReadsGarbage(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(100))
	defer runtime.KeepAlive(make([]byte, ballastBytes))
	for name, c := range map[string]struct {
		writes       bool
		looks, bytes int // allocated before each look
		first        time.Duration
	}{
		"writes":       {true, 12, flushBytesMin / 4, 0},
		"a flush":      {true, 1, 3 * flushBytesMin, flushWithin},
		"a read":       {false, 12, flushBytesMin / 4, time.Hour},
		"a large read": {false, 48, flushBytesMin / 4, flushWithin / 2},
	} {
		runtime.GC()
		synctest.Test(t, func(t *testing.T) {
			s := spare{heap: true}
			began, before, first := time.Now(), read("/gc/cycles/forced:gc-cycles"), time.Hour
			for look := 0; time.Since(began) < 2*flushWithin; look++ {
				s.lend(c.writes)
				if look > 0 && look <= c.looks {
					runtime.KeepAlive(make([]byte, c.bytes))
				}
				time.Sleep(heapLookEvery) // synctest's clock
				synctest.Wait()
				if read("/gc/cycles/forced:gc-cycles") > before {
					first = min(first, time.Since(began))
				}
			}
			if first < c.first || first > c.first+flushWithin/2 {
				t.Errorf("%s: the first collection came after %v, want %v or soon after", name, first, c.first)
			}
			time.Sleep(2 * spareFor)
		})
	}
}

func read(metric string) uint64 {
	sample := []metrics.Sample{{Name: metric}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}
