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

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// lockName is a file that says nothing.
const lockName = "LOCK"

// Copied is what a power cut leaves of an engine's directory, if nothing is
// written meanwhile. change may alter a file's bytes; nil leaves it out.
func Copied(t testing.TB, from string, change func(name string, data []byte) []byte) string {
	t.Helper()
	to := t.TempDir()
	for _, name := range filesIn(t, from) {
		data, err := os.ReadFile(filepath.Join(from, name))
		if errors.Is(err, fs.ErrNotExist) {
			continue // engines remove what they need no more in their own time
		}
		if err != nil {
			t.Fatal(err)
		}
		if data = change(name, data); data == nil {
			continue
		}
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(to, name)), 0o700))
		if err := os.WriteFile(filepath.Join(to, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return to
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

// Damage corrupts every file of a directory from Killed at several offsets and in several ways, and
// removes each file. The engine must report engine.ErrCorrupt, or else have the rows up to its mark.
func Damage(t *testing.T, dir string, open OpenFunc, tolerance Tolerance) {
	files := filesIn(t, dir)
	if len(files) == 0 {
		t.Fatal("the engine has no file in its directory")
	}
	offsets := max(3, damageOffsetsMin/len(files))
	if *full {
		offsets = 100
	}
	for _, file := range files {
		ends := make(map[string]int)
		try := func(h harm, part int) {
			at := 0
			damaged := Copied(t, dir, func(name string, data []byte) []byte {
				if written := bytes.TrimRight(data, "\x00"); name == file && len(written) > 0 {
					at = part * (len(written) - 1) / (offsets - 1)
					return h.apply(data, at)
				}
				return data
			})
			end, err := useDamaged(damaged, open, tolerance)
			if err != nil {
				t.Errorf("%s with %s at byte %d: %v", file, h.name, at, err)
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
