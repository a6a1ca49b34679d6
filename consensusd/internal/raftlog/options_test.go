package raftlog

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// smallDisk reports a size of 64 MiB.
type smallDisk struct{ filesys.FS }

func (smallDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: 64 << 20, AvailBytes: 64 << 20}, nil
}

func TestSegmentsFitASmallDisk(t *testing.T) {
	dir := t.TempDir()
	l, err := Create(Options{Dir: dir, FS: smallDisk{filesys.OS()}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	info, err := os.Stat(filepath.Join(dir, segmentName(1)))
	if err != nil || info.Size() != 4<<20 {
		t.Errorf("the first segment is %+v (%v), want 4 MiB", info, err)
	}
}
