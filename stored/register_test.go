package stored_test

import (
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/pebble"
)

// A registration lasts as long as the process, so the example in deploy/examples/bbolt tests the successful ones.
func TestRegisterEngineRefusesWrongNames(t *testing.T) {
	for _, name := range []string{"", "badger", "pebble", "memory", "store", "Bolt", "../x", "x.filling", "temporary-1", "1x", "x\n", strings.Repeat("x", 33)} {
		if stored.RegisterEngine(name, pebble.Driver(nil)) == nil {
			t.Errorf("the name %q is accepted", name)
		}
	}
	if stored.RegisterEngine("incomplete", engine.Driver{}) == nil {
		t.Error("a driver without Open is accepted")
	}
}
