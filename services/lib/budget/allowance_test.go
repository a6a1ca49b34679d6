package budget

import (
	"runtime"
	"runtime/debug"
	"sync"
	"testing"
)

// grow lets a task take pieces of 1 MiB in a process with the given room, and returns the MiB that it got. Each piece really
// takes the given bytes, and announces later ones.
func grow(room, actual, later int64) (pieces, measurements int) {
	a := NewAllowance(64 << 20)
	a.Room = func() int64 {
		measurements++
		return room
	}
	for a.Take(1<<20, later) {
		room -= actual
		pieces++
	}
	return pieces, measurements
}

func TestTaskGrowsUntilTheRoomIsUsed(t *testing.T) {
	for name, c := range map[string]struct {
		room, actual, later int64
		want                int
	}{
		"exact estimates":  {room: 1000 << 20, actual: 1 << 20, want: 1000},
		"low estimates":    {room: 999 << 20, actual: 3 << 19, want: 666},
		"later copies":     {room: 1000 << 20, actual: 1 << 20, later: 3 << 20, want: 250},
		"a full process":   {room: 0, actual: 1 << 20, want: 64 / unmeasuredShare},
		"dropping garbage": {room: 10 << 20, actual: 1 << 10, later: 1 << 10, want: 4608},
	} {
		pieces, measurements := grow(c.room, c.actual, c.later)
		if pieces != c.want || (c.actual >= 1<<20 && measurements > 15) {
			t.Errorf("%s: got %d MiB with %d measurements, want %d MiB", name, pieces, measurements, c.want)
		}
	}
}

func TestAllowanceWithoutALimitRefusesNothing(t *testing.T) {
	a := NewAllowance(0)
	if !a.Take(1<<50, 1<<50) {
		t.Error("the task was refused")
	}
}

func TestRoomCountsLiveMemoryButNoGarbage(t *testing.T) {
	const limit, block = 256 << 20, 200 << 20
	if Limit(0) != 0 {
		t.Skip("the limit of this container decides")
	}
	allowance := NewAllowance(limit)
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	live := new(make([]byte, block))
	if left := allowance.room(block); left >= block {
		t.Errorf("%d bytes are left beside live memory", left)
	}
	var pool sync.Pool
	pool.Put(live)
	if left := allowance.room(block); left < block {
		t.Errorf("%d bytes are left beside a pooled buffer", left)
	}
	runtime.KeepAlive(&pool)
}
