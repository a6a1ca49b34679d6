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
// Go has no call for that. So Disable gives the test two inputs that change: the test binary, which Go deletes unless
// it has the flag -work, and the directory in which each go command creates its work directory.
// Go records an input only if its path begins in the module.
func Disable() {
	// "go test" has just started this binary in this directory, so both exist.
	binary, _ := os.Executable()
	dir, _ := filepath.EvalSymlinks(packageDir)
	root := packageDir + strings.Repeat("/..", strings.Count(dir, "/"))
	_, _ = os.Stat(root + binary)
	_, _ = os.Stat(root + filepath.Join(binary, "../../.."))
}
