//go:build !linux

package badger

// CheckMappings accepts every mount on this system.
func CheckMappings(string) error { return nil }
