// Package enginetest is the conformance suite for storage engines. One test covers an engine:
//
//	func TestConformance(t *testing.T) { enginetest.Run(t, Driver()) }
//
// The suite takes some seconds. Also run it with -race, and with -enginetest.full, which takes minutes.
//
// The suite kills processes, but cannot cut the power. It therefore does not notice a missing fsync. The
// power cuts of deploy/test/robustness in Quartet's repository do. A mistake that shows only if a kill comes
// at one short moment may need the hundreds of kills of -enginetest.full.
//
// The file testdata/contract.txt names the test of each sentence of package engine.
package enginetest

import (
	"log/slog"
	"testing"

	"github.com/quartet-kv/quartet/stored/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/filetest"
)

// kills is the number of child processes that Run kills.
const kills = 3

// Run runs all tests of the suite as subtests of t. One of them starts the test program again, so that it
// can kill a process. That process runs the calling test up to the call of Run.
func Run(t *testing.T, d engine.Driver) {
	RunInProcess(t, d)
	runCase(t, d, "Move", move)
	t.Run("Kill", func(t *testing.T) { filetest.Kill(t, kills, opener(t, d), nil) })
	t.Run("CorruptFiles", func(t *testing.T) {
		open := func(dir string) (engine.Engine, error) { return d.Open(config(dir, func(error) {})) }
		filetest.Damage(t, filetest.Killed(t, open), open, filetest.AnyRows)
	})
}

// RunInProcess runs the tests that neither kill a process nor touch the engine's files. A durable engine
// must pass Run.
func RunInProcess(t *testing.T, d engine.Driver) {
	for _, test := range []struct {
		name string
		run  func(*subject)
	}{
		{"Empty", empty},
		{"Order", order},
		{"Bounds", bounds},
		{"Stamps", stamps},
		{"Replace", replace},
		{"Memory", memory},
		{"Purge", purge},
		{"ManyKeys", manyKeys},
		{"ManyVersions", manyVersions},
		{"PurgeOrder", purgeOrder},
		{"LargestRows", largestRows},
		{"Marks", marks},
		{"Concurrency", concurrency},
		{"Close", closing},
		{"Random", random},
	} {
		runCase(t, d, test.name, test.run)
	}
	t.Run("Options", func(t *testing.T) {
		if d.CheckOptions == nil {
			t.Skip("the engine has no CheckOptions")
		}
		if err := d.CheckOptions(nil); err != nil {
			t.Errorf("CheckOptions refuses the defaults: %v", err)
		}
		if d.CheckOptions(map[string]string{"no-such-option": "1"}) == nil {
			t.Error("CheckOptions accepts an unknown option")
		}
	})
}

// runCase runs a subtest on a new engine.
func runCase(t *testing.T, d engine.Driver, name string, test func(*subject)) {
	t.Run(name, func(t *testing.T) {
		s := &subject{T: t, driver: d, dir: t.TempDir()}
		s.open()
		defer s.close()
		test(s)
	})
}

func config(dir string, fail func(error)) engine.Config {
	return engine.Config{Dir: dir, SmallProfile: true, Log: slog.New(slog.DiscardHandler), Fail: fail}
}

// opener opens engines whose background work must not fail.
func opener(t *testing.T, d engine.Driver) filetest.OpenFunc {
	return func(dir string) (engine.Engine, error) { return d.Open(config(dir, failTest(t))) }
}

func failTest(t *testing.T) func(error) {
	return func(err error) { t.Errorf("the engine has reported a failure: %v", err) }
}
