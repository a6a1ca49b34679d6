package daemon

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"
)

// Limits of what is spared.
const (
	spareFor = time.Second
	// coresEnough is from how many cores on a machine needs no spare processors.
	coresEnough = 4
	// spareProcs: one for the engine's flush, one for the garbage collector.
	spareProcs = 2
	// spareBytes is more than an engine's flush takes at once: a memtable and a table's buffers.
	spareBytes = 192 << 20
	// collectPercent is by how much the heap grows from one collection to the next, about as
	// Go has it; heapLookEvery is how often that is looked at.
	collectPercent = 90
	heapLookEvery  = 20 * time.Millisecond
	// A heap that grows by flushBytesMin between two looks has got a new memtable. The old one is
	// then flushed, for which a collection waits flushWithin, or until the heap is overdueBytesMax
	// beyond where it was due.
	flushBytesMin   = 16 << 20
	flushWithin     = time.Second
	overdueBytesMax = spareBytes * 2 / 3
)

// SpareForWrites keeps an engine's background work from holding up requests,
// until a second after its last call. What it changes is the whole process'.
//
// It gives Go's scheduler more processors than a machine with fewer than four cores has, unless
// GOMAXPROCS or a container's limit has decided. Go lets a goroutine run for 10 ms, so on two
// processors a flush beside a garbage collection holds up each step of a request for that long,
// whereas the kernel runs a thread that wakes almost at once. The spare ones are not kept, since
// they cost reads a tenth more CPU.
//
// And it moves the collector's goal away, unless GOGC or GOMEMLIMIT is set, but as a rule collects
// as early as before. A flush takes tens of megabytes in one piece; if that passes the goal, whoever
// allocates anything waits until the whole heap is marked. Nor does a collection begin during a
// flush: it first stops the world, which then stands until Badger has copied a whole table, in a
// loop that Go cannot preempt.
func SpareForWrites() { processSpare().lend(true) }

// SpareForReads is the same for a long read. No room is kept for a flush then; it is filled with
// the read's garbage, so that collections, which every request notices, are rarer.
func SpareForReads() { processSpare().lend(false) }

var processSpare = sync.OnceValue(newSpare)

type spare struct {
	procs, heap bool // what there is to lend

	sync.Mutex
	until       time.Time // zero while nothing is lent
	writesUntil time.Time
}

func newSpare() *spare {
	cores := runtime.NumCPU()
	return &spare{
		procs: cores < coresEnough && cores == runtime.GOMAXPROCS(0) && os.Getenv("GOMAXPROCS") == "",
		heap:  heapIsOurs(),
	}
}

func (s *spare) lend(writes bool) {
	s.Lock()
	defer s.Unlock()
	if s.until.IsZero() {
		if s.procs {
			runtime.GOMAXPROCS(runtime.NumCPU() + spareProcs)
		}
		go s.run()
	}
	s.until = time.Now().Add(spareFor)
	if writes {
		s.writesUntil = s.until
	}
}

func (s *spare) forWrites() bool {
	s.Lock()
	defer s.Unlock()
	return !time.Now().After(s.writesUntil)
}

// run ends when what was lent is taken back.
func (s *spare) run() {
	look := time.NewTicker(heapLookEvery)
	defer look.Stop()
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/objects:bytes"}}
	var last, before uint64 // the live heap and all of it, at the look before
	var flushed time.Time
	for ; !s.maybeTakeBack(); <-look.C {
		if !s.heap {
			continue
		}
		metrics.Read(heap)
		live, now := max(heap[0].Value.Uint64(), ballastBytes), heap[1].Value.Uint64()
		if live != last {
			last = live
			debug.SetGCPercent(100 + int(100*spareBytes/live))
		}
		if before > 0 && now >= before+flushBytesMin {
			flushed = time.Now().Add(flushWithin)
		}
		before = now
		due := live + live*collectPercent/100
		if time.Now().Before(flushed) || !s.forWrites() {
			due += overdueBytesMax
		}
		if now > due {
			runtime.GC()
		}
	}
}

func (s *spare) maybeTakeBack() bool {
	s.Lock()
	defer s.Unlock()
	if time.Now().Before(s.until) {
		return false
	}
	s.until = time.Time{}
	if s.procs {
		runtime.SetDefaultGOMAXPROCS()
	}
	if s.heap {
		debug.SetGCPercent(100)
	}
	return true
}
