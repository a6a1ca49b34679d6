package bootstrap

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// tightDisk has no space for a new segment while an old log exists.
type tightDisk struct{ filesys.FS }

func (d tightDisk) OpenFile(path string, flag int) (filesys.File, error) {
	if old, _ := filepath.Glob(filepath.Join(filepath.Dir(path), "*-log-*", "*.seg")); len(old) > 0 && strings.Contains(path, ".seg") {
		return nil, syscall.ENOSPC
	}
	return d.FS.OpenFile(path, flag)
}

func TestReplaceOnAFullDisk(t *testing.T) {
	const segmentBytes = 1 << 20
	for name, c := range map[string]struct {
		bytes int
		keep  bool
		want  error
	}{
		"the old log makes room":   {segmentBytes, false, nil},
		"the old log is too small": {100, false, syscall.ENOSPC},
		"the old log must be kept": {segmentBytes, true, syscall.ENOSPC},
	} {
		o := raftlog.Options{Dir: t.TempDir(), SegmentBytes: segmentBytes, FS: tightDisk{filesys.OS()}}
		if err := os.WriteFile(filepath.Join(o.Dir, "0000000000000001.seg"), make([]byte, c.bytes), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := Replace(o, &consensuspb.Status{}, 1, c.keep); !errors.Is(err, c.want) {
			t.Errorf("%s: Replace returned %v, want %v", name, err, c.want)
		}
		if marker, err := DirOf(o).ReadMarker(); err != nil || (marker.CheckLog(true) == nil) != (c.want == nil) {
			t.Errorf("%s: the marker is %+v, %v", name, marker, err)
		}
	}
}

// failingDisk cannot create a segment.
type failingDisk struct{ filesys.FS }

func (d failingDisk) OpenFile(path string, flag int) (filesys.File, error) {
	if strings.Contains(path, ".seg") {
		return nil, syscall.EIO
	}
	return d.FS.OpenFile(path, flag)
}

// A member with a lost log may only replace its row. It exits if a forced recovery has removed that row.
func TestInterruptedFirstJoinIsNoLostLog(t *testing.T) {
	o := raftlog.Options{Dir: t.TempDir(), FS: failingDisk{filesys.OS()}}
	if err := Replace(o, &consensuspb.Status{}, 1, false); !errors.Is(err, syscall.EIO) {
		t.Fatalf("Replace returned %v", err)
	}
	if marker, err := DirOf(o).ReadMarker(); err != nil || marker.CheckLog(false) != nil {
		t.Errorf("the marker is %+v, %v", marker, err)
	}
}

// On a small disk, the whole old log is smaller than the configured size of a segment.
func TestReplaceOnASmallFullDisk(t *testing.T) {
	o := raftlog.Options{Dir: t.TempDir(), SegmentBytes: 64 << 20, FS: tightDisk{filesys.OS()}}
	err := os.WriteFile(filepath.Join(o.Dir, "0000000000000001.seg"), make([]byte, 4<<20), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	err = Replace(o, &consensuspb.Status{}, 1, false)
	if err != nil {
		t.Error(err)
	}
}
