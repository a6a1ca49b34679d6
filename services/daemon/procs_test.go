package daemon

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

func TestSpareProcsAreLentWhileAskedFor(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	synctest.Test(t, func(t *testing.T) {
		var s spare
		for range 5 {
			s.lend()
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
	if SpareProcs() != nil {
		t.Error("the operator's GOMAXPROCS would be changed")
	}
}
