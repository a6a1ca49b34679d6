//go:build !unix

package keyspace

func allocate[T any](_ *T, bytes int) []byte { return make([]byte, bytes) }
