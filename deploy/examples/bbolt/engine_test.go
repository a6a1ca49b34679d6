package bbolt

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/engine"
	"github.com/quartet-kv/quartet/stored/engine/enginetest"
)

func TestConformance(t *testing.T) { enginetest.Run(t, Driver()) }

func TestNameIsRegisteredOnce(t *testing.T) {
	name := fmt.Sprint("bbolt", rand.Uint64()) // a registration outlasts the test
	if err := errors.Join(stored.RegisterEngine(name, Driver()), stored.CheckDurableEngine(name)); err != nil {
		t.Fatal(err)
	}
	if stored.RegisterEngine(name, Driver()) == nil {
		t.Error("the name is accepted twice")
	}
}

func TestCrashDuringOpenLeadsToARebuild(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "OPENING"), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := open(engine.Config{Dir: dir}); !errors.Is(err, engine.ErrCorrupt) {
		t.Errorf("open returned %v", err)
	}
}

func TestPurgeBeyondOneTransaction(t *testing.T) {
	const last = 2*purgeRowsMax + 1
	e, err := open(engine.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	key := []byte("k")
	var rows []engine.Row
	for stamp := engine.Stamp(last); stamp > 0; stamp-- {
		rows = append(rows, engine.Row{Key: key, Value: key, Stamp: stamp})
	}
	var left []engine.Stamp
	err = errors.Join(e.Write(rows), e.Purge([]engine.Version{{Key: key, Stamp: last - 1}}),
		e.Scan(nil, nil, engine.MaxStamp, func(r engine.Row) bool { left = append(left, r.Stamp); return true }))
	if err != nil || len(left) != 1 || left[0] != last {
		t.Errorf("%d rows are left: %v", len(left), err)
	}
}
