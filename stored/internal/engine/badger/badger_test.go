package badger

import (
	"log/slog"
	"testing"

	"go.uber.org/goleak"

	public "github.com/quartet-kv/quartet/stored/engine"
	"github.com/quartet-kv/quartet/stored/engine/enginetest"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

func mustOpen(t testing.TB, dir string) *Engine {
	t.Helper()
	e, err := Open(dir, SmallConfig(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatalf("open: %v", err)
	}
	return e
}

func TestEngine(t *testing.T) {
	t.Parallel()
	enginetest.Run(t, Driver())
}

// TestSecondOpenIsRefused and leaves what the first one has alone.
func TestSecondOpenIsRefused(t *testing.T) {
	dir := t.TempDir()
	e := mustOpen(t, dir)
	value := make([]byte, 1000)
	for stamp := engine.Stamp(1); stamp <= 100; stamp++ {
		if second, err := Open(dir, SmallConfig(), slog.New(slog.DiscardHandler)); err == nil {
			second.Close()
			t.Fatal("opened twice")
		}
		if err := e.Write([]engine.Row{{Key: []byte("a"), Value: value, Stamp: stamp}}); err != nil {
			t.Fatal(err)
		}
	}
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
	if err := mustOpen(t, dir).Close(); err != nil {
		t.Error(err)
	}
}

func TestCloseEndsAllGoroutines(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	e := mustOpen(t, t.TempDir())
	if err := e.Write([]engine.Row{{Key: []byte("a"), Stamp: 1}}); err != nil {
		t.Fatal(err)
	}
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestOptions(t *testing.T) {
	for name, value := range map[string]string{"syncwrites": "true", "memtablesize": "1", "numcompactors": "0", "nummemtables": "x", "basetablesize": "-1"} {
		if Driver().CheckOptions(map[string]string{name: value}) == nil {
			t.Errorf("%s=%s is accepted", name, value)
		}
	}
	options := map[string]string{"memtablesize": "5MB", "nummemtables": "3", "numcompactors": "4", "basetablesize": "300000"}
	e, err := Driver().Open(public.Config{Dir: t.TempDir(), Options: options, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	if o := e.(*Engine).db.Opts(); o.MemTableSize != 5000000 || o.NumMemtables != 3 || o.NumCompactors != 4 || o.BaseTableSize != 300000 {
		t.Errorf("Badger has the options %+v", o)
	}
}
