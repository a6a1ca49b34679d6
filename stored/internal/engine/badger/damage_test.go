package badger

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/filetest"
)

func key(i engine.Stamp) []byte { return fmt.Appendf(nil, "key%06d", i) }

func value(i engine.Stamp) []byte {
	return []byte(strings.Repeat(fmt.Sprintf("value %d ", i), 8))
}

// write commits one row per stamp, from and to included.
func write(t testing.TB, e engine.Engine, from, to engine.Stamp) {
	t.Helper()
	for s := from; s <= to; s++ {
		if err := e.Write([]engine.Row{{Key: key(s), Value: value(s), Stamp: s}}); err != nil {
			t.Fatalf("commit at %d: %v", s, err)
		}
	}
}

// check expects the rows that write wrote.
func check(t testing.TB, e engine.Engine, from, to engine.Stamp) {
	t.Helper()
	for s := from; s <= to; s++ {
		got, at, err := engine.Get(e, key(s), to)
		if err != nil || at != s || string(got) != string(value(s)) {
			t.Fatalf("get %s = %.20q@%d, %v", key(s), got, at, err)
		}
	}
}

func TestPowerCutLosesNothingSynced(t *testing.T) {
	dir := t.TempDir()
	e := mustOpen(t, dir)
	defer e.Close()
	write(t, e, 1, 300)
	if err := e.Sync(300); err != nil {
		t.Fatal(err)
	}
	synced, err := scanWAL(dir)
	write(t, e, 301, 400)
	if len(synced) != 1 {
		t.Fatalf("write-ahead files %v, %v, want one", synced, err)
	}
	end := int(synced[0].Bytes)
	// The tail may be lost, be zeros, be older bytes, or be there in part.
	for name, cut := range map[string]func(data []byte) []byte{
		"all there": func(d []byte) []byte { return d },
		"shorter":   func(d []byte) []byte { return d[:end] },
		"zeros":     func(d []byte) []byte { clear(d[end:]); return d },
		"a hole":    func(d []byte) []byte { clear(d[end+100 : end+4000]); return d },
		"garbage": func(d []byte) []byte {
			for i := end; i < end+5000; i++ {
				d[i] = byte(i * 7)
			}
			return d
		},
	} {
		t.Run(name, func(t *testing.T) {
			e := mustOpen(t, filetest.Copied(t, dir, func(file string, data []byte) []byte {
				if file == synced[0].Name {
					return cut(data)
				}
				return data
			}))
			defer e.Close()
			if got := e.Synced(); got != 300 {
				t.Fatalf("synced %v, want %v", got, 300)
			}
			check(t, e, 1, 300)
			write(t, e, 301, 400) // replay
			check(t, e, 1, 400)
		})
	}
}

func TestOpenRefusesDamagedMarker(t *testing.T) {
	dir := t.TempDir()
	e := mustOpen(t, dir)
	write(t, e, 1, 3)
	if err := e.Sync(1); err != nil {
		t.Fatal(err)
	}
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
	raw, err := os.ReadFile(filepath.Join(dir, MarkerName))
	if err != nil {
		t.Fatal(err)
	}
	for at := range raw {
		damaged := filetest.Copied(t, dir, func(name string, data []byte) []byte {
			if name == MarkerName {
				data[at] ^= 0x04
			}
			return data
		})
		if _, err := readMarker(damaged); !errors.Is(err, engine.ErrCorrupt) {
			t.Fatalf("marker with byte %d of %d damaged: %v", at, len(raw), err)
		}
	}
}

func TestDamage(t *testing.T) {
	t.Parallel()
	open := opener(SmallConfig())
	filetest.Damage(t, filetest.Killed(t, open), open, filetest.MissingRows)
}

func TestFailedFsyncKeepsTheMark(t *testing.T) {
	e := mustOpen(t, t.TempDir())
	defer e.Close()
	write(t, e, 1, 10)
	if err := e.Sync(1); err != nil {
		t.Fatal(err)
	}
	write(t, e, 11, 20)
	disk := errors.New("disk on fire")
	e.fsync = func(*os.File) error { return disk }
	if err := e.Sync(2); !errors.Is(err, disk) {
		t.Fatalf("sync on a broken disk: %v", err)
	}
	if got := e.Synced(); got != 1 {
		t.Fatalf("synced %v after a failed sync, want %v", got, 1)
	}
}

// TestOpenAfterKillBetweenSteps makes what a process leaves that is killed
// between two system calls of Badger's.
func TestOpenAfterKillBetweenSteps(t *testing.T) {
	dir := t.TempDir()
	e := mustOpen(t, dir)
	write(t, e, 1, 10)
	if err := e.Sync(1); err != nil {
		t.Fatal(err)
	}
	left := filetest.Copied(t, dir, func(_ string, data []byte) []byte { return data })
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"00099.mem", "000099.sst", "SYNCED.new"} {
		if err := os.WriteFile(filepath.Join(left, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	e = mustOpen(t, left)
	check(t, e, 1, 10)
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
	// The write-ahead file became a table, and its name is given out again.
	e = mustOpen(t, left)
	write(t, e, 11, 12)
	again := filetest.Copied(t, left, func(_ string, data []byte) []byte { return data })
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
	e = mustOpen(t, again)
	defer e.Close()
	check(t, e, 1, 10)
}
