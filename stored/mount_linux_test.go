package stored_test

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"

	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/services/lib/filesys/filesystest"
	"github.com/quartet-kv/quartet/stored"
)

func TestPebbleReplacesBadgerWithoutMappings(t *testing.T) {
	t.Parallel()
	c, cfg, witness := stoppedStore(t, stored.EngineBadger)
	c.log.Truncate(uint64(c.log.Last().Index))
	filesystest.Refuse(t, unix.SYS_MSYNC, unix.EINVAL)
	for _, flag := range []string{"", stored.EngineBadger} { // the first start swaps the engine
		swapFixture{c, cfg.DataDir, witness}.requireServes(cfg.DataDir, flag, stored.EnginePebble)
	}
}

// smallDisk reports a size of 128 MiB.
type smallDisk struct{ filesys.FS }

func (smallDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: 128 << 20, AvailBytes: 100 << 20}, nil
}

func TestOnlyTheDefaultReserveShrinksOnASmallDisk(t *testing.T) {
	t.Parallel()
	for configured, want := range map[int64]int64{stored.DefaultConfig().DiskReserveBytes: 32 << 20, 100 << 20: 100 << 20, 0: 0} {
		cfg := config(stored.EnginePebble, t.TempDir())
		cfg.DiskReserveBytes = configured
		got, err := stored.ReserveBytes(cfg, stored.Deps{FS: smallDisk{filesys.OS()}})
		if got != want || err != nil {
			t.Errorf("--disk-reserve-bytes=%d gives a reserve of %d (%v), want %d", configured, got, err, want)
		}
	}
}
