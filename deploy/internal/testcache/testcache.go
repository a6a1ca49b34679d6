// Package testcache keeps "go test" from reusing a result that may be outdated.
//
// Go reuses a pass while the test binary, the variables that it read, and the files that it used in its own module are
// unchanged. Go does not notice a change of a program that the test starts, or of a file in another module.
package testcache

import (
	"os"
	"path/filepath"
	"strings"
)

// packageDir is the directory in which "go test" starts a test binary. A test may leave it later.
var packageDir, _ = os.Getwd()

// Disable makes the next "go test" run this package again. It has an effect only during a test, and not in TestMain.
//
// Go has no call for that. So Disable makes the test binary's own file an input, which Go deletes after the run.
// Go records that input only if its path begins in the module.
func Disable() {
	// "go test" has just started this binary in this directory, so both exist.
	binary, _ := os.Executable()
	dir, _ := filepath.EvalSymlinks(packageDir)
	_, _ = os.Stat(packageDir + strings.Repeat("/..", strings.Count(dir, "/")) + binary)
}
