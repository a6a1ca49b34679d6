package pebble

import (
	"log/slog"
	"testing"

	"github.com/quartet-kv/quartet/services/invariant"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/enginetest"
)

type disk string

func (d disk) Open(t testing.TB) engine.Engine {
	t.Helper()
	e, err := Open(string(d), SmallConfig(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatalf("open: %v", err)
	}
	return e
}

func TestEngine(t *testing.T) {
	enginetest.Run(t, func(t testing.TB) enginetest.Disk { return disk(t.TempDir()) })
}

func TestKill(t *testing.T) {
	lives := 3
	if testing.Short() || invariant.On {
		lives = 1
	}
	enginetest.Kill(t, lives, func(dir string) (engine.Engine, error) {
		return Open(dir, SmallConfig(), slog.New(slog.DiscardHandler))
	}, nil)
}

func TestDamage(t *testing.T) {
	open := opener(SmallConfig())
	enginetest.Damage(t, enginetest.Killed(t, open), open, true)
}
