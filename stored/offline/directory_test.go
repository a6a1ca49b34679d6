package offline_test

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/internal/engine/pebble"
	"github.com/quartet-kv/quartet/stored/internal/etcdfile"
	"github.com/quartet-kv/quartet/stored/offline"
)

func TestToolsUseARegisteredEngine(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	c := offline.RestoreConfig{
		File:    filepath.Join(t.TempDir(), "snapshot.db"),
		DataDir: t.TempDir(),
		Engine:  fmt.Sprint("custom", rand.Uint64()), // a registration outlasts the test
		Epoch:   2,
		Bump:    100,
	}
	snapshot, err := etcdfile.EncodeAuth(auth.New())
	if err := errors.Join(err, os.WriteFile(c.File, snapshot, 0o600)); err != nil {
		t.Fatal(err)
	}
	if _, err := offline.Restore(c, log, nil); err == nil {
		t.Fatal("Restore accepted an engine that is not registered")
	}
	if err := stored.RegisterEngine(c.Engine, pebble.Driver(vfs.Default)); err != nil {
		t.Fatal(err)
	}
	restored, err := offline.Restore(c, log, nil)
	if err != nil {
		t.Fatal(err)
	}
	expect := func(info offline.StoreInfo, err error) {
		t.Helper()
		if err != nil || info.Revision != restored.Revision {
			t.Fatalf("got %+v, %v; want revision %d", info, err, restored.Revision)
		}
	}
	expect(offline.Verify(c.DataDir, "", log, nil))
	expect(offline.Rebuild(c.DataDir, "", log, nil))
	expect(offline.SaveSnapshot(c.DataDir, "", c.File, nil, log, nil))
	expect(offline.Convert(c.DataDir, "", stored.EnginePebble, log, nil))
	expect(offline.Convert(c.DataDir, "", c.Engine, log, nil))
	expect(offline.Verify(c.DataDir, c.Engine, log, nil))
}
