package rowstore

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestIndexFromBeforeARewriteIsRefused(t *testing.T) {
	f := newFixture(t, 1, small(onBadger(t)))
	f.write(200)
	f.checkpoint()
	must(t, f.store.Close())
	older := t.TempDir()
	must(t, os.CopyFS(older, os.DirFS(f.config.Dir)))
	f.open()
	f.write(400)
	f.checkpoint()
	must(t, f.compact(f.stamp, 0))
	must(t, f.store.Close())
	for _, name := range []string{indexDir, blocksName} {
		must(t, os.RemoveAll(f.config.path(name)))
		must(t, os.Rename(filepath.Join(older, name), f.config.path(name)))
	}
	var err error
	f.store, err = Open(f.config)
	must(t, err)
	if err := f.store.Replay(func(int64, int64) error { return nil }); !errors.Is(err, ErrIndex) {
		t.Fatalf("Replay returned %v", err)
	}
	f.rebuild()
	f.checkAll()
}

func TestInterruptedRebuildContinuesOverGaps(t *testing.T) {
	f := newFixture(t, 1, small(onPebble(vfs.NewMem())))
	f.write(1500)
	f.checkpoint()
	must(t, f.compact(f.stamp, 0))
	must(t, f.store.Close())
	must(t, DropIndex(f.config.FS, f.config.Dir))
	f.config.BufferBytes = 1 << 10
	s, err := Open(f.config)
	must(t, err)
	stop := errors.New("stop")
	if err := s.Replay(func(int64, int64) error { return stop }); !errors.Is(err, stop) {
		t.Fatalf("Replay returned %v", err)
	}
	must(t, s.Close())
	f.open()
	f.checkAll()
}
