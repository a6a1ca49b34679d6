//go:build !unix || race

package keyspace

// allocate returns zeroed memory on the Go heap. The race detector ignores accesses to mapped memory.
func allocate[T any](_ *T, bytes int) []byte { return make([]byte, bytes) }
