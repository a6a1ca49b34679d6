package bootstrap

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/proto/consensuspb"
)

// tightDisk has no space for a new file while an old log exists.
type tightDisk struct{ raftlog.OS }

func (d tightDisk) Create(path string) (raftlog.File, error) {
	if old, _ := filepath.Glob(filepath.Join(filepath.Dir(path), "*-log-*", "*.seg")); len(old) > 0 {
		return nil, syscall.ENOSPC
	}
	return d.OS.Create(path)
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
		o := raftlog.Options{Dir: t.TempDir(), SegmentBytes: segmentBytes, FS: tightDisk{}}
		if err := os.WriteFile(filepath.Join(o.Dir, "0000000000000001.seg"), make([]byte, c.bytes), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := Replace(o, &consensuspb.Status{}, 1, c.keep); !errors.Is(err, c.want) {
			t.Errorf("%s: Replace returned %v, want %v", name, err, c.want)
		}
		if marker, err := ReadMarker(o.Dir); err != nil || (marker.CheckLog(true) == nil) != (c.want == nil) {
			t.Errorf("%s: the marker is %+v, %v", name, marker, err)
		}
	}
}
