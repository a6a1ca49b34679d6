package cache

import (
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/lib/kv"
)

// spansOf returns the disjoint spans of some prefixes in their order, or the span of all keys.
func spansOf(prefixes []string) (all []kv.Span) {
	if len(prefixes) == 0 || slices.Contains(prefixes, "") {
		return []kv.Span{{Lo: "\x00"}}
	}
	for _, p := range prefixes {
		all = append(all, kv.SpanOf([]byte(p), []byte(clientv3.GetPrefixRangeEnd(p))))
	}
	return kv.Union(all)
}
