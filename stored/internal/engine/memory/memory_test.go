package memory_test

import (
	"math/rand/v2"
	"testing"

	public "github.com/quartet-kv/quartet/stored/engine"
	"github.com/quartet-kv/quartet/stored/engine/enginetest"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
)

func TestEngine(t *testing.T) {
	disks := map[string]*memory.Disk{}
	enginetest.RunInProcess(t, public.Driver{Open: func(c public.Config) (engine.Engine, error) {
		if disks[c.Dir] == nil {
			disks[c.Dir] = memory.NewDisk()
		}
		return disks[c.Dir].Open()
	}})
}

func TestPowerCutKeepsWhatWasSynced(t *testing.T) {
	d := memory.NewDisk()
	e, err := d.Open()
	if err != nil {
		t.Fatal(err)
	}
	key := []byte("a")
	for s := engine.Stamp(1); s <= 20; s++ {
		if err := e.Write([]engine.Row{{Key: key, Value: []byte{byte(s)}, Stamp: s}}); err != nil {
			t.Fatal(err)
		}
		if s == 10 {
			if err := e.Sync(10); err != nil {
				t.Fatal(err)
			}
		}
	}
	kept := make(map[engine.Stamp]bool)
	d.PowerCut(func(r engine.Row) bool {
		kept[r.Stamp] = rand.IntN(2) == 0
		return kept[r.Stamp]
	})
	if err := e.Write(nil); err == nil {
		t.Fatal("the engine lives on after the power cut")
	}
	if e, err = d.Open(); err != nil {
		t.Fatal(err)
	}
	if e.Synced() != 10 {
		t.Fatalf("synced %v", e.Synced())
	}
	for s := engine.Stamp(1); s <= 20; s++ {
		_, at, err := engine.Get(e, key, s)
		if there := err == nil && at == s; there != (s <= 10 || kept[s]) {
			t.Errorf("version %d: there %v, kept %v", s, there, kept[s])
		}
	}
}
