package filetest

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// lockName is a file that says nothing.
const lockName = "LOCK"

// Copied returns a copy of an engine's directory, which is what a power cut leaves if nothing is being written.
// The function change may alter the bytes of a file. If it returns nil, the copy lacks that file.
func Copied(t testing.TB, from string, change func(name string, data []byte) []byte) string {
	t.Helper()
	to := t.TempDir()
	for _, name := range filesIn(t, from) {
		data, err := os.ReadFile(filepath.Join(from, name))
		if errors.Is(err, fs.ErrNotExist) {
			continue // an engine can remove a file at any time
		}
		must(t, err)
		contentOf(change(name, data)).write(t, filepath.Join(to, name))
	}
	return to
}

// content is a file without its trailing zeros, which are most of a preallocated file.
type content struct {
	written []byte // nil if the file does not exist
	size    int
}

func contentOf(data []byte) content {
	var zeros [pageBytes]byte
	end := len(data)
	for bytes.HasSuffix(data[:end], zeros[:]) {
		end -= pageBytes
	}
	end = len(bytes.TrimRight(data[:end], "\x00"))
	return content{written: data[:end], size: len(data)}
}

// whole returns a copy of the file's bytes.
func (c content) whole() []byte {
	data := make([]byte, c.size)
	copy(data, c.written)
	return data
}

// write creates the file, with a hole in the place of its trailing zeros.
func (c content) write(t testing.TB, path string) {
	t.Helper()
	if c.written == nil {
		return
	}
	must(t, os.MkdirAll(filepath.Dir(path), 0o700))
	must(t, os.WriteFile(path, c.written, 0o600))
	must(t, os.Truncate(path, int64(c.size)))
}

// filesIn returns the relative paths of the files below dir, without the lock file.
func filesIn(t testing.TB, dir string) (names []string) {
	t.Helper()
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() && name != lockName {
			names = append(names, name)
		}
		return err
	}))
	return names
}

// Stamps that Killed writes: the first become a table, the last stand in the log.
const (
	damageTable  = 400
	damageStamps = 600
)

// harm is one way to corrupt a file.
type harm struct {
	name string
	// apply corrupts data at an offset. A nil result removes the file.
	apply func(data []byte, at int) []byte
}

const pageBytes = 4 << 10

func pageAt(data []byte, at int) []byte {
	at -= at % pageBytes
	return data[at:min(at+pageBytes, len(data))]
}

var harms = []harm{
	{"flipped bit", func(data []byte, at int) []byte { data[at] ^= 1 << (at % 8); return data }},
	{"page of zeros", func(data []byte, at int) []byte { clear(pageAt(data, at)); return data }},
	{"random page", func(data []byte, at int) []byte {
		_, _ = rand.NewChaCha8([32]byte{byte(at)}).Read(pageAt(data, at)) // it never fails
		return data
	}},
	{"truncation", func(data []byte, at int) []byte { return data[:at] }},
}

var removal = harm{"removal", func([]byte, int) []byte { return nil }}

// Killed returns the directory of a killed engine, with synced rows in a table and in the write-ahead log.
func Killed(t *testing.T, open OpenFunc) string {
	dir := t.TempDir()
	mustOpen := func() engine.Engine {
		e, err := open(dir)
		if err != nil {
			t.Fatal(err)
		}
		return e
	}
	e := mustOpen()
	write := func(from, to engine.Stamp) {
		for s := from; s <= to; s += stampsPerWrite {
			must(t, e.Write(batchFrom(s)))
			must(t, e.Sync(uint64(s+stampsPerWrite-1)))
		}
	}
	write(1, damageTable)
	mustClose(t, e)
	e = mustOpen()
	write(damageTable+1, damageStamps)
	defer mustClose(t, e)
	return Copied(t, dir, func(_ string, data []byte) []byte { return data })
}

// Tolerance says which wrong results Damage accepts from an engine that reports no error.
type Tolerance int

const (
	// ExactRows is for an engine that holds the only copy of its rows.
	ExactRows Tolerance = iota
	// MissingRows accepts that rows are missing.
	MissingRows
	// AnyRows accepts everything that the digests of a store detect, and any error of Open.
	AnyRows
)

// damageOffsetsMin is the number of offsets that Damage corrupts in all files together.
const damageOffsetsMin = 18

// Damage takes each file of a directory from Killed that has more than zeros. It corrupts the file at several offsets
// and in several ways, and removes it. The engine must report engine.ErrCorrupt, or else have the rows up to its mark.
func Damage(t *testing.T, dir string, open OpenFunc, tolerance Tolerance) {
	files := filesIn(t, dir)
	if len(files) == 0 {
		t.Fatal("the engine has no file in its directory")
	}
	offsets := max(3, damageOffsetsMin/len(files))
	if *full {
		offsets = 100
	}
	intact := make(map[string]content)
	for _, file := range files {
		data, err := os.ReadFile(filepath.Join(dir, file))
		must(t, err)
		intact[file] = contentOf(data)
	}
	for _, file := range files {
		written := len(intact[file].written)
		if written == 0 {
			continue
		}
		ends := make(map[string]int)
		try := func(h harm, part int) {
			at, damaged := part*(written-1)/(offsets-1), t.TempDir()
			for name, c := range intact {
				if name == file {
					c = contentOf(h.apply(c.whole(), at))
				}
				c.write(t, filepath.Join(damaged, name))
			}
			end, err := useDamagedInTime(damaged, open, tolerance)
			if err != nil {
				t.Fatalf("%s with %s at byte %d: %v", file, h.name, at, err)
			}
			ends[end]++
			if err := os.RemoveAll(damaged); err != nil {
				t.Fatal(err)
			}
		}
		try(removal, 0)
		for _, h := range harms {
			for part := range offsets {
				try(h, part)
			}
		}
		t.Logf("%s: %v", file, ends)
	}
}

// DamagedUseMax is how long an engine may take to open, read and close a corrupt directory. Only a failing test reaches it.
var DamagedUseMax = 2 * time.Minute

// useDamagedInTime is useDamaged, but returns an error if the engine blocks.
func useDamagedInTime(dir string, open OpenFunc, tolerance Tolerance) (string, error) {
	var outcome string
	done := make(chan error, 1)
	go func() {
		var err error
		outcome, err = useDamaged(dir, open, tolerance)
		done <- err
	}()
	select {
	case err := <-done:
		return outcome, err
	case <-time.After(DamagedUseMax):
		return "blocked", fmt.Errorf("the engine has not returned within %v", DamagedUseMax)
	}
}

// useDamaged opens and reads a corrupt directory as a store does, and describes the outcome. It returns an
// error for an outcome beyond the tolerance.
func useDamaged(dir string, open OpenFunc, tolerance Tolerance) (outcome string, err error) {
	var e engine.Engine
	err = engine.Protect(func() (err error) {
		e, err = open(dir)
		return err
	})
	switch {
	case errors.Is(err, engine.ErrCorrupt) || err != nil && tolerance == AnyRows:
		return "refused", nil
	case err != nil:
		return "wrong", fmt.Errorf("open does not report corruption: %w", err)
	}
	defer func() { _ = engine.Protect(e.Close) }() // a store tolerates corruption here
	synced := min(engine.Stamp(e.Synced()), damageStamps)
	err = checkOwn(e, synced)
	if tolerance == AnyRows && (err == nil || errors.Is(err, errMissing) || errors.Is(err, errDiffers)) {
		err = engine.Protect(func() error { return e.Write(batchFrom(damageStamps + 1)) })
	}
	switch {
	case errors.Is(err, engine.ErrCorrupt):
		return "found", nil
	case errors.Is(err, errMissing) && tolerance == MissingRows:
		return "lost", nil
	case err != nil:
		return "wrong", fmt.Errorf("the error does not wrap ErrCorrupt: %w", err)
	}
	return "opened", nil
}
