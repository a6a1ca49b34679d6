package enginetest_test

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"testing"

	"github.com/quartet-kv/quartet/stored/engine"
	"github.com/quartet-kv/quartet/stored/engine/enginetest"
	"github.com/quartet-kv/quartet/stored/internal/engine/pebble"
)

// wrongVariable names the mistake that a child process of TestSuiteFailsWrongEngines makes.
const wrongVariable = "QUARTET_TEST_WRONG_ENGINE"

// wrong is Pebble with one mistake.
type wrong struct {
	engine.Engine
	mistake string
	pending []engine.Row
}

func (w *wrong) Write(rows []engine.Row) error {
	if w.mistake != "writes only in Close" {
		return w.Engine.Write(rows)
	}
	for _, r := range rows {
		w.pending = append(w.pending, engine.Row{Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value), Stamp: r.Stamp})
	}
	return nil
}

func (w *wrong) Close() error { return errors.Join(w.Engine.Write(w.pending), w.Engine.Close()) }

func (w *wrong) Scan(lower, upper []byte, at engine.Stamp, each func(engine.Row) bool) error {
	switch w.mistake {
	case "includes the upper bound":
		if upper != nil {
			upper = append(bytes.Clone(upper), 0)
		}
	case "ignores the stamp":
		at = engine.MaxStamp
	case "does not stop":
		return w.Engine.Scan(lower, upper, at, func(r engine.Row) bool { return each(r) || true })
	}
	return w.Engine.Scan(lower, upper, at, each)
}

func (w *wrong) Purge(versions []engine.Version) error {
	if w.mistake == "does not purge" {
		return nil
	}
	return w.Engine.Purge(versions)
}

func (w *wrong) Sync(mark uint64) error {
	if w.mistake == "truncates the mark" {
		mark = uint64(uint32(mark))
	}
	return w.Engine.Sync(mark)
}

// hiding returns an error that does not lead to a rebuild when its files are corrupt.
type hiding struct{ engine.Engine }

func (hiding) Scan([]byte, []byte, engine.Stamp, func(engine.Row) bool) error {
	return errors.New("unreadable")
}
func (hiding) Synced() uint64 { return 1 }
func (hiding) Close() error   { return nil }

func TestSuiteFailsWrongEngines(t *testing.T) {
	if mistake, isChild := os.LookupEnv(wrongVariable); isChild {
		enginetest.Run(t, engine.Driver{Open: func(c engine.Config) (engine.Engine, error) {
			e, err := pebble.Driver(nil).Open(c)
			if err != nil && mistake == "hides corruption" {
				return hiding{}, nil
			}
			return &wrong{Engine: e, mistake: mistake}, err
		}})
		return
	}
	for mistake, subtest := range map[string]string{
		"includes the upper bound": "Bounds", "ignores the stamp": "Stamps", "does not stop": "Order", "does not purge": "Purge",
		"truncates the mark": "Marks", "writes only in Close": "Kill", "hides corruption": "CorruptFiles",
	} {
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$/^"+subtest+"$")
		child.Env = append(os.Environ(), wrongVariable+"="+mistake)
		if out, _ := child.CombinedOutput(); !bytes.Contains(out, []byte("--- FAIL: "+t.Name()+"/"+subtest)) || bytes.Contains(out, []byte("panic")) {
			t.Errorf("%s does not fail an engine that %s:\n%s", subtest, mistake, out)
		}
	}
}
