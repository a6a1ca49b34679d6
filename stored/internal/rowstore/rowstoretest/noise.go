package rowstoretest

import "math/rand/v2"

// Noise returns a value that does not compress, for tests that measure or search the segment files.
func Noise(size int) string {
	b := make([]byte, size)
	for i := range b {
		b[i] = byte(rand.Uint32())
	}
	return string(b)
}
