//go:build !unix

package diskspace

// Used reports no space, because this system offers no way to measure it.
func Used(string) int64 { return 0 }
