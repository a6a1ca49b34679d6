//go:build !unix

package durable

import "os"

// CanLock reports whether Lock excludes other processes on this system.
const CanLock = false

// Lock only opens the path, because this system has no flock(2).
func Lock(path string) (*os.File, error) { return os.Open(path) }

// Release closes a file that Lock has opened.
func Release(f *os.File) error { return f.Close() }
