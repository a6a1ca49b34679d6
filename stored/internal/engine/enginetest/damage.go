package enginetest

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
	entries, err := os.ReadDir(from)
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		data, err := os.ReadFile(filepath.Join(from, entry.Name()))
		if errors.Is(err, fs.ErrNotExist) {
			continue // engines remove what they need no more in their own time
		}
		if err != nil {
			t.Fatal(err)
		}
		if entry.Name() == lockName {
			continue
		}
		if data = change(entry.Name(), data); data == nil {
			continue
		}
		if err := os.WriteFile(filepath.Join(to, entry.Name()), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return to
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
		for s := from; s <= to; s++ {
			mustCommit(t, e, s, rowsOf(s)[:2]...)
			if s%50 == 0 {
				mustSync(t, e)
			}
		}
	}
	write(1, damageTable)
	mustClose(t, e)
	e = mustOpen()
	write(damageTable+1, damageStamps)
	defer mustClose(t, e)
	return Copied(t, dir, func(_ string, data []byte) []byte { return data })
}

// Damage corrupts every file of a directory from Killed at several offsets and in several ways, and
// removes each file. The engine must return engine.ErrCorrupt from Open or from a read, or else have
// the rows up to its synced position. If mayLose is set, rows may also be missing without an error.
func Damage(t *testing.T, dir string, open OpenFunc, mayLose bool) {
	offsets := 3
	if *Full {
		offsets = 100
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		if entry.Name() == lockName {
			continue
		}
		ends := make(map[string]int)
		try := func(h harm, part int) {
			at := 0
			damaged := Copied(t, dir, func(name string, data []byte) []byte {
				if written := bytes.TrimRight(data, "\x00"); name == entry.Name() && len(written) > 0 {
					at = part * (len(written) - 1) / (offsets - 1)
					return h.apply(data, at)
				}
				return data
			})
			end, err := readDamaged(t, damaged, open)
			if err != nil && (!mayLose || !errors.Is(err, engine.ErrNotFound)) {
				t.Errorf("%s with %s at byte %d: %v", entry.Name(), h.name, at, err)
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
		t.Logf("%s: %v", entry.Name(), ends)
	}
}

// readDamaged tells how an engine took its damage; an error is an answer that is not
// what was written.
func readDamaged(t *testing.T, dir string, open func(dir string) (engine.Engine, error)) (end string, err error) {
	e, err := open(dir)
	if errors.Is(err, engine.ErrCorrupt) {
		return "refused", nil
	}
	if err != nil {
		return "wrong", fmt.Errorf("open does not report corruption: %w", err)
	}
	defer e.Close()
	synced := e.Synced().Stamp
	for s := engine.Stamp(1); s <= synced; s++ {
		want := rowsOf(s)[1]
		got, _, err := e.Get(want.Key, synced)
		if errors.Is(err, engine.ErrCorrupt) {
			return "found", nil
		}
		if err != nil {
			return "lost", fmt.Errorf("synced at %d: get %s: %w", synced, want.Key, err)
		}
		if !bytes.Equal(got, want.Value) {
			return "wrong", fmt.Errorf("synced at %d: get %s = %.20q", synced, want.Key, got)
		}
	}
	it := e.Iterate(engine.IterOptions{At: synced, Lower: []byte("own")})
	defer it.Close()
	n := engine.Stamp(0)
	for it.Next() {
		n++
		if want := rowsOf(n)[1]; !bytes.Equal(it.Row().Key, want.Key) || !bytes.Equal(it.Row().Value, want.Value) {
			return "wrong", fmt.Errorf("row %d is %q=%.20q", n, it.Row().Key, it.Row().Value)
		}
	}
	switch {
	case errors.Is(it.Err(), engine.ErrCorrupt):
		return "found", nil
	case it.Err() != nil || n != synced:
		return "wrong", fmt.Errorf("%d rows of %d, %v", n, synced, it.Err())
	case synced < damageStamps:
		return "costs a replay", nil
	}
	return "harmless", nil
}
