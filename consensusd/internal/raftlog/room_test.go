package raftlog

import (
	"errors"
	"math"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// sharedDisk is a large disk of which other files leave only free bytes. It refuses to report a negative number.
type sharedDisk struct {
	filesys.FS
	free int64
}

func (d *sharedDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	if d.free < 0 {
		return vfs.DiskUsage{}, errors.ErrUnsupported
	}
	return vfs.DiskUsage{TotalBytes: 1 << 40, AvailBytes: uint64(d.free)}, nil
}

func TestRoomFollowsTheFreeSpace(t *testing.T) {
	const mib = 1 << 20
	disk := &sharedDisk{FS: filesys.OS(), free: 32 * mib}
	o := Options{Dir: t.TempDir(), FS: disk, SegmentBytes: 4 * mib}
	l, err := Create(o, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	expect := func(when string, room, segment int64) {
		t.Helper()
		size, err := l.active().file.Size()
		if err != nil || size != segment || l.Room()/mib != room/mib {
			t.Errorf("%s: the room is %d and the segment has %d bytes (%v), want %d and %d", when, l.Room(), size, err, room, segment)
		}
	}
	var last uint64
	rotate := func(free int64) {
		t.Helper()
		disk.free = free
		for seq := l.active().seq; l.active().seq == seq; {
			last++
			err := l.Append(nil, []*raftpb.Entry{{Index: new(last), Term: new(uint64(1)), Data: make([]byte, mib/2)}}, nil)
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	expect("at the start", 32*mib, 2*mib)

	disk.free = 0
	err = l.Close()
	if err != nil {
		t.Fatal(err)
	}
	l, err = Open(o)
	if err != nil {
		t.Fatal(err)
	}
	expect("after a restart on a full disk", 4*mib, 2*mib)

	rotate(8 * mib)
	expect("with little space", 9*mib, mib)
	rotate(1024 * mib)
	expect("with much space", 1026*mib, 4*mib)
	rotate(-1)
	expect("without a measurement", math.MaxInt64, 4*mib)
}
