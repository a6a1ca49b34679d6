package acceptance

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestEngineSwapUnderLoad replaces the engine of every store in turn, by an empty
// directory, and no client sees a write fail.
func TestEngineSwapUnderLoad(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	onFresh(t, harness.Options{}, func(t *testing.T, tg *target) {
		ctx := patientContext(t)
		l := openLedger(t, tg)
		l.waitWrites(t)
		for i := range tg.Members() {
			name := fmt.Sprintf("stored-%d", i+1)
			if err := tg.Terminate(ctx, name); err != nil {
				t.Fatal(err)
			}
			dirs, err := filepath.Glob(filepath.Join(tg.Dir(), "data", "*", fmt.Sprintf("m%d", i+1), "store"))
			if err != nil || len(dirs) != 1 {
				t.Fatalf("store directories %v, %v", dirs, err)
			}
			if err := os.RemoveAll(dirs[0]); err != nil {
				t.Fatal(err)
			}
			if err := tg.RestartWith(name, "--engine=pebble"); err != nil {
				t.Fatal(err)
			}
			if err := tg.WaitHealthy(ctx, name); err != nil {
				t.Fatal(err)
			}
			l.waitWrites(t)
			l.waitWatchers(t)
			if made, err := filepath.Glob(filepath.Join(dirs[0], "pebble")); err != nil || len(made) != 1 {
				t.Errorf("%s keeps its store in %v, %v", name, made, err)
			}
		}
		if failed := l.failed(); len(failed) > 0 {
			t.Errorf("%d writes failed: %v", len(failed), failed)
		}
		l.close()
		hashesAgree(t, tg)
	}, harness.Split)
}

// TestRollingEngineSwap restarts one store after the other with another engine and its own data. No write fails.
func TestRollingEngineSwap(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{Engine: "badger"}, func(t *testing.T, tg *target) {
		ctx := patientContext(t)
		l := openLedger(t, tg)
		l.waitWrites(t)
		for i := range tg.Members() {
			name := fmt.Sprintf("m%d", i+1)
			if tg.Kind() == harness.Split {
				name = fmt.Sprintf("stored-%d", i+1)
			}
			noError(t, tg.Terminate(ctx, name))
			noError(t, tg.RestartWith(name, "--engine=pebble"))
			noError(t, tg.WaitHealthy(ctx, name))
			if tg.Kind() == harness.Compact {
				eventually(ctx, t, "the readiness of "+name, func() bool {
					_, err := tg.Quartet(ctx, "health", "http://"+strings.TrimPrefix(tg.Endpoints()[i], "http://")+"/readyz")
					return err == nil
				})
			}
			if _, err := os.Stat(filepath.Join(tg.MemberDir(fmt.Sprintf("m%d", i+1)), "store", "pebble", "BLOCKS")); err != nil {
				t.Errorf("%s is ready before the end of its swap: %v", name, err)
			}
			l.waitWrites(t)
			l.waitWatchers(t)
		}
		if failed := l.failed(); len(failed) > 0 {
			t.Errorf("%d writes failed: %v", len(failed), failed)
		}
		l.close()
		hashesAgree(t, tg)
	}, harness.Compact, harness.Split)
}
