package audit

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
)

// Stdout is the path that selects the standard output.
const Stdout = "-"

// CheckPath reports a path that cannot be a file. It creates nothing.
func CheckPath(path string) error {
	if path == "" || path == Stdout {
		return nil
	}
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		_, err = os.Stat(filepath.Dir(path))
	} else if err == nil && info.IsDir() {
		err = syscall.EISDIR
	}
	return err
}

// file appends lines to a path, and follows a rotation of that path.
type file struct {
	path string
	out  *os.File
	info fs.FileInfo // of out
	// torn is true if the file ends within a line, after a full disk or a crash.
	torn bool
}

// open opens the path, unless it still names the open file.
func (f *file) open() error {
	if f.path == Stdout {
		if f.out == nil {
			// By default, a Go program dies when it writes to a standard output whose reader has exited.
			signal.Ignore(syscall.SIGPIPE)
			f.out = os.Stdout
		}
		return nil
	}
	if info, err := os.Stat(f.path); err == nil && f.out != nil && os.SameFile(info, f.info) {
		return nil
	}
	out, err := os.OpenFile(f.path, os.O_RDWR|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	info, err := out.Stat()
	if err != nil {
		return errors.Join(err, out.Close())
	}
	f.close()
	var last [1]byte
	n, _ := out.ReadAt(last[:], info.Size()-1) // fails for an empty file and for a pipe
	f.out, f.info, f.torn = out, info, n == 1 && last[0] != '\n'
	return nil
}

// write returns the number of bytes of lines that it has written. After a rotation, it uses the old file until it can
// open the new one.
func (f *file) write(lines []byte) (int, error) {
	reopen := f.open()
	if f.torn {
		if _, err := f.out.WriteString("\n"); err != nil {
			return 0, err
		}
	}
	n, err := f.out.Write(lines)
	f.torn = n > 0 && !bytes.HasSuffix(lines[:n], newline)
	return n, errors.Join(err, reopen)
}

var newline = []byte{'\n'}

func (f *file) close() {
	if f.out != nil && f.path != Stdout {
		_ = f.out.Close() // nothing is buffered
	}
}
