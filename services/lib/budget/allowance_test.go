package budget

import (
	"os"
	"path/filepath"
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

func TestCgroupRoom(t *testing.T) {
	type files = map[string]string
	const stat, v1Usage, v1Stat = "memory.stat", "memory.usage_in_bytes", "hierarchical_memory_limit 1600\n"
	for name, c := range map[string]struct {
		cgroups []files // the process's own first; the smallest limit is 1600
		want    int64
	}{
		"v2 tmpfs": {[]files{{"memory.max": "1600\n", "memory.current": "1000\n", stat: "anon 100\nfile 900\nshmem 900\n"}}, 500},
		"v2 caches": {[]files{{
			"memory.max": "1600\n", "memory.current": "1600\n", stat: "active_file 800\ninactive_file 400\nslab_reclaimable 300\n",
		}}, 1400},
		"v2 limit of the parent": {[]files{{"memory.max": "max\n", "memory.current": "100\n"}, {"memory.max": "1600\n", "memory.current": "700\n"}, {}}, 800},
		"v2 roomy parent":        {[]files{{"memory.max": "1600\n", "memory.current": "100\n"}, {"memory.max": "16000\n", "memory.current": "9000\n"}}, 1400},
		"v2 full parent":         {[]files{{"memory.max": "1600\n", "memory.current": "100\n"}, {"memory.max": "3200\n", "memory.current": "3100\n"}}, -100},
		"v1 tmpfs":               {[]files{{v1Usage: "1000\n", stat: v1Stat + "total_cache 900\ntotal_shmem 900\n"}}, 500},
		"v1 caches": {[]files{{
			v1Usage: "1600\n", "memory.kmem.usage_in_bytes": "300\n", stat: v1Stat + "active_file 1\ntotal_active_file 800\ntotal_inactive_file 400\n",
		}}, 1400},
		"v1 limit of the parent": {[]files{
			{v1Usage: "100\n", stat: v1Stat}, {v1Usage: "700\n", stat: v1Stat}, {v1Usage: "9000\n", stat: "hierarchical_memory_limit 9223372036854771712\n"},
		}, 800},
		"v1 without statistics": {[]files{{v1Usage: "100\n"}}, 1400},
	} {
		var dirs []string
		for _, group := range c.cgroups {
			dir := t.TempDir()
			dirs = append(dirs, dir)
			for file, text := range group {
				if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
		}
		if got := cgroupRoom(1600, dirs); got != c.want {
			t.Errorf("%s: got %d bytes, want %d", name, got, c.want)
		}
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
