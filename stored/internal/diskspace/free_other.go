//go:build !unix

package diskspace

import "math"

// Free reports unlimited space, because this system offers no way to measure it.
func Free(string) (int64, error) { return math.MaxInt64, nil }

// Used reports no space, because this system offers no way to measure it.
func Used(string) int64 { return 0 }
