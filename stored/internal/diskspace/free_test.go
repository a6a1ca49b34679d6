package diskspace

import (
	"io/fs"
	"math"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// mount reports a fixed result of statfs(2).
type mount struct {
	vfs.FS
	size, free uint64
	err        error
}

func (m mount) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: m.size, AvailBytes: m.free}, m.err
}

func TestFreeBelievesOnlyCredibleSizes(t *testing.T) {
	const unlimited = math.MaxInt64
	for name, c := range map[string]struct {
		mount
		want int64
	}{
		"ordinary":   {mount{size: 1 << 30, free: 1 << 20}, 1 << 20},
		"full":       {mount{size: 1 << 30}, 0},
		"no size":    {mount{}, unlimited},
		"few blocks": {mount{size: 4096, free: 4096}, unlimited},
		"16 EiB":     {mount{size: math.MaxUint64 - 4095, free: math.MaxUint64 - 4095}, unlimited},
		"refused":    {mount{err: syscall.ENOSYS}, unlimited},
		"failing":    {mount{err: syscall.EIO}, unlimited},
	} {
		got, err := Free(c.mount, "dir")
		if got != c.want || err != nil {
			t.Errorf("%s: %d, %v; want %d", name, got, err, c.want)
		}
	}
	_, err := Free(mount{err: fs.ErrNotExist}, "dir")
	if err == nil {
		t.Error("a missing directory has free space")
	}
}
