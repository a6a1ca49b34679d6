package pebble

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/filetest"
)

func opener(c Config) filetest.OpenFunc {
	return func(dir string) (engine.Engine, error) { return Open(dir, c, slog.New(slog.DiscardHandler)) }
}

func soleCopy() Config {
	c := SmallConfig()
	c.SoleCopy = func([]byte) error { return nil }
	return c
}

func TestSmallerBuffers(t *testing.T) {
	if testing.Short() {
		t.Skip("repeats the suite with other options")
	}
	large := Config{MemtableBytes: 32 << 20, CacheBytes: 64 << 20} // as in release 0.1.0
	filetest.SmallerBuffers(t, opener(large), map[string]filetest.OpenFunc{"index": opener(SmallConfig()), "sole copy": opener(soleCopy())})
}

// Pebble reports a failed write to its manifest or to its write-ahead log as a fatal error.
func TestOpenReturnsAFatalError(t *testing.T) {
	for _, c := range []struct {
		file string
		err  syscall.Errno
	}{{"MANIFEST", syscall.EIO}, {"MANIFEST", syscall.ENOSPC}, {".log", syscall.EIO}, {".log", syscall.ENOSPC}} {
		config := SmallConfig()
		config.FS = errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileWrite && strings.Contains(op.Path, c.file) {
				return c.err
			}
			return nil
		}))
		if _, err := opener(config)("db"); err == nil || !strings.Contains(err.Error(), c.err.Error()) {
			t.Errorf("open with %q at each write to %s: %v", c.err, c.file, err)
		}
	}
}

func TestSoleCopyIsNotChanged(t *testing.T) {
	dir := t.TempDir()
	var e engine.Engine
	for life := range engine.Stamp(3) { // each Open turns the previous write-ahead log into a table
		if e != nil {
			e.Close()
		}
		var err error
		if e, err = opener(SmallConfig())(dir); err != nil {
			t.Fatal(err)
		}
		for s := life*100 + 1; s <= (life+1)*100; s++ {
			err := e.Write([]engine.Row{{Key: fmt.Append(nil, s), Value: make([]byte, 1000), Stamp: s}})
			if syncErr := e.Sync(uint64(s)); errors.Join(err, syncErr) != nil {
				t.Fatal(err, syncErr)
			}
		}
	}
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
	contents := func(dir string) map[string]string {
		files := map[string]string{}
		filetest.Copied(t, dir, func(name string, data []byte) []byte { files[name] = string(data); return nil })
		return files
	}
	for name, c := range map[string]struct {
		harm func(name string, data []byte) []byte
		want error
	}{
		"intact": {func(_ string, data []byte) []byte { return data }, nil},
		"corrupt log": {func(name string, data []byte) []byte {
			if filepath.Ext(name) == ".log" && len(data) > 1000 {
				data[1000] ^= 1
			}
			return data
		}, engine.ErrCorrupt},
		"corrupt comparer": {replaceOption("comparer=l", "comparer=m"), engine.ErrCorrupt},
		"corrupt merger":   {replaceOption("merger=p", "merger=q"), engine.ErrCorrupt},
		"corrupt wal_dir":  {replaceOption("wal_dir=\n", "wal_dir=*"), engine.ErrCorrupt},
	} {
		harmed := filetest.Copied(t, dir, c.harm)
		before := contents(harmed)
		e, err := opener(soleCopy())(harmed)
		if err == nil {
			err = e.Close()
		}
		if !errors.Is(err, c.want) {
			t.Errorf("%s: open returned %v, want %v", name, err, c.want)
		}
		if !maps.Equal(contents(harmed), before) {
			t.Errorf("%s: the files have changed", name)
		}
	}
}

// replaceOption returns a change of Pebble's OPTIONS file, which has no checksum.
func replaceOption(intact, corrupt string) func(name string, data []byte) []byte {
	return func(name string, data []byte) []byte {
		if !strings.HasPrefix(name, "OPTIONS") {
			return data
		}
		return bytes.Replace(data, []byte(intact), []byte(corrupt), 1)
	}
}
