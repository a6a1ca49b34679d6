//go:build !unix

package dirlock

import "os"

// Works says that Lock keeps others out on this system.
const Works = false

// Lock only opens the directory here.
func Lock(dir string) (*os.File, error) { return os.Open(dir) }
