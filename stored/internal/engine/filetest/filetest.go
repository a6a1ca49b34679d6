// Package filetest tests an engine with killed processes and corrupt files. The conformance suite uses it,
// and so do the stricter tests of the built-in engines.
package filetest

import (
	"flag"
	"testing"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

var full = flag.Bool("enginetest.full", false, "kill an engine hundreds of times, and corrupt each of its files at 100 offsets")

// OpenFunc opens an engine in a directory.
type OpenFunc func(dir string) (engine.Engine, error)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func mustClose(t testing.TB, e engine.Engine) {
	t.Helper()
	must(t, e.Close())
}
