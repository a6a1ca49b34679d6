package daemon

import (
	"os"
	"runtime"
	"sync"
	"time"
)

// Limits of spare processors.
const (
	// coresEnough is from how many cores on a machine needs none.
	coresEnough = 4
	// spareProcs: one for the engine's flush, one for the garbage collector.
	spareProcs = 2
	spareFor   = time.Second
)

// SpareProcs returns a function that gives Go's scheduler more processors than a small machine
// has cores, until a second or two after its last call. A process has one such function.
//
// Go lets a goroutine run for 10 ms, so on two processors a flush beside a garbage collection
// holds up each step of a request for that long, whereas the kernel runs a thread that wakes
// almost at once. The spare ones are not kept, since they cost reads a tenth more CPU.
//
// It is nil with four cores or more, and where GOMAXPROCS or a container's limit has decided.
func SpareProcs() func() {
	if cores := runtime.NumCPU(); cores >= coresEnough || cores != runtime.GOMAXPROCS(0) || os.Getenv("GOMAXPROCS") != "" {
		return nil
	}
	return new(spare).lend
}

type spare struct {
	sync.Mutex
	until time.Time // zero while there are none
}

func (s *spare) lend() {
	s.Lock()
	defer s.Unlock()
	none := s.until.IsZero()
	s.until = time.Now().Add(spareFor)
	if none {
		runtime.GOMAXPROCS(runtime.NumCPU() + spareProcs)
		time.AfterFunc(spareFor, s.maybeTakeBack)
	}
}

func (s *spare) maybeTakeBack() {
	s.Lock()
	defer s.Unlock()
	if time.Now().Before(s.until) {
		time.AfterFunc(spareFor, s.maybeTakeBack)
		return
	}
	s.until = time.Time{}
	runtime.SetDefaultGOMAXPROCS()
}
