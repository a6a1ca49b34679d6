package cache

import (
	"bytes"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/kv"
)

// span is the keys of one prefix, as etcd's key and range_end.
type span struct{ key, end []byte }

// spans are what is cached: in order, none within another.
type spans []span

// spansOf prefixes; without any, all keys.
func spansOf(prefixes []string) (all spans) {
	if len(prefixes) == 0 || slices.Contains(prefixes, "") {
		return spans{{[]byte{0}, []byte{0}}}
	}
	for _, p := range slices.Sorted(slices.Values(prefixes)) {
		if !all.cover([]byte(p), nil) {
			all = append(all, span{[]byte(p), []byte(clientv3.GetPrefixRangeEnd(p))})
		}
	}
	return all
}

// cover tells whether one span has all keys of a request's key and range_end.
func (all spans) cover(key, end []byte) bool {
	lo, hi, single := kv.Bounds(key, end)
	for _, s := range all {
		from, to, _ := kv.Bounds(s.key, s.end)
		if bytes.Compare(lo, from) >= 0 && (to == nil || bytes.Compare(lo, to) < 0) {
			return single || to == nil || hi != nil && bytes.Compare(hi, to) <= 0
		}
	}
	return false
}
