//go:build !unix

package keyspace

func newValueCache(bytes int64) *valueCache { return &valueCache{ring: make([]byte, bytes)} }
