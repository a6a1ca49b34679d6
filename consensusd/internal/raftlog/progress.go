package raftlog

import (
	"os"
	"path/filepath"

	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/services/lib/progress"
)

// ReportingFS returns the operating system's FS, with reads reported as a position among all files of
// the directory. The files of a log are read in the order of their names: once by Open, and once more
// if the caller reads all entries.
func ReportingFS(report progress.Func) filesys.FS { return reportingFS{filesys.OS(), report} }

type reportingFS struct {
	filesys.FS
	report progress.Func
}

func (fs reportingFS) OpenFile(path string, flag int) (filesys.File, error) {
	if flag&os.O_CREATE != 0 {
		return fs.FS.OpenFile(path, flag)
	}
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
	if f.File, err = fs.FS.OpenFile(path, flag); err != nil {
		return nil, err
	}
	return f, nil
}

type reportingFile struct {
	filesys.File
	report        progress.Func
	before, total int64 // size of the preceding files, and of all files
}

func (f reportingFile) ReadAt(b []byte, offset int64) (int, error) {
	f.report.Report("reading the log", f.before+offset, f.total)
	return f.File.ReadAt(b, offset)
}
