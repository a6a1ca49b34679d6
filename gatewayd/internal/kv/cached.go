package kv

import (
	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/cache"
	"github.com/quartet-kv/quartet/proto/storepb"
)

const (
	// cachedBytesMax is the size above which a cached range takes the turn of a scan. It also limits a page of a stream.
	cachedBytesMax = 1 << 20
	// cachedTxnBytesMax is the size above which a store serves a transaction, because a store limits how many it builds.
	cachedTxnBytesMax = 8 << 20
)

// chargeMiss returns a function that takes each chunk of a store's response to a range. At the last chunk, it reports
// their cost to the cache.
func (s *Server) chargeMiss(r *etcdserverpb.RangeRequest) func(*storepb.ScanChunk) {
	var cost cache.Cost
	return func(chunk *storepb.ScanChunk) {
		if s.Cache == nil {
			return
		}
		_, err := cost.Add(chunk)
		if err == nil && chunk.Last {
			s.Cache.Missed(r, cost)
		}
	}
}
