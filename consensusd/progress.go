package consensusd

import (
	"os"
	"path/filepath"

	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/services/progress"
)

// reportingFS tells where in a log's files reading is. They are read in the order of
// their names: once to open the log, and once more for its entries.
type reportingFS struct {
	raftlog.OS
	report progress.Func
}

func (fs reportingFS) Open(path string) (raftlog.File, error) {
	entries, err := os.ReadDir(filepath.Dir(path))
	if err != nil {
		return nil, err
	}
	f := reportingFile{report: fs.report}
	for _, e := range entries {
		if e.Name() == filepath.Base(path) {
			f.before = f.total
		}
		if info, err := e.Info(); err == nil {
			f.total += info.Size()
		}
	}
	if f.File, err = fs.OS.Open(path); err != nil {
		return nil, err
	}
	return f, nil
}

type reportingFile struct {
	raftlog.File
	report        progress.Func
	before, total int64 // bytes of the files before this one, and of all
}

func (f reportingFile) ReadAt(b []byte, offset int64) (int, error) {
	f.report.Report("reading the log", f.before+offset, f.total)
	return f.File.ReadAt(b, offset)
}
