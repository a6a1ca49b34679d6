package compat

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"testing"
)

// extractArchive extracts a gzipped tar file into dir. Most bytes of a fixture are the zeros of preallocated files.
// They become holes here, whereas tar would write them all, and the first sync would send them to the disk.
func extractArchive(t *testing.T, archive, dir string) {
	t.Helper()
	compressed, err := os.ReadFile(archive)
	must(t, err)
	stream, err := gzip.NewReader(bytes.NewReader(compressed))
	must(t, err)
	root, err := os.OpenRoot(dir)
	must(t, err)
	defer root.Close()
	entries := tar.NewReader(stream)
	for {
		entry, err := entries.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		must(t, err)
		mode := entry.FileInfo().Mode()
		if mode.IsDir() {
			must(t, root.MkdirAll(entry.Name, mode.Perm()))
			continue
		}
		if entry.Typeflag == tar.TypeLink { // a member has hard links to its placeholder
			must(t, root.Link(entry.Linkname, entry.Name))
			continue
		}
		if !mode.IsRegular() {
			t.Fatalf("%s in %s is neither a file nor a directory", entry.Name, archive)
		}
		file, err := root.OpenFile(entry.Name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode.Perm())
		must(t, err)
		_, err = io.Copy(sparseWriter{file}, entries)
		must(t, errors.Join(err, file.Truncate(entry.Size), file.Close()))
	}
}

// sparseWriter seeks instead of writing a buffer that has only zeros.
type sparseWriter struct{ file *os.File }

func (w sparseWriter) Write(b []byte) (int, error) {
	if bytes.Count(b, []byte{0}) < len(b) {
		return w.file.Write(b)
	}
	_, err := w.file.Seek(int64(len(b)), io.SeekCurrent)
	return len(b), err
}
