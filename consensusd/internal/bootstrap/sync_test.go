package bootstrap

import (
	"path/filepath"
	"testing"

	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/services/lib/filesys/filesystest"
)

func TestEpochAndReplacedLogSurviveAPowerCut(t *testing.T) {
	r := &filesystest.Recorder{FS: filesys.OS(), Root: t.TempDir()}
	o := raftlog.Options{Dir: filepath.Join(r.Root, "log"), FS: r}
	r.Expect(t, DirOf(o).WriteEpoch(2), `sync log/EPOCH, sync log, sync \.$`)
	_, err := moveAside(o, &Marker{dir: DirOf(o)}, KeptPattern)
	r.Expect(t, err,
		`rename to log/BEGUN, sync log, .*rename to log/kept-log-\w+/EPOCH, sync log/kept-log-\w+, sync log$`)
}
