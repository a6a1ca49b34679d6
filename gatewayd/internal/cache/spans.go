package cache

import (
	"cmp"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/kv"
)

// span is the keys from lo up to hi, without hi. An empty hi is no bound.
type span struct{ lo, hi string }

// keySpan returns the span of one key.
func keySpan(key []byte) span {
	hi := string(key) + "\x00"
	return span{hi[:len(key)], hi}
}

// spanOf returns the span of etcd's key and range_end.
func spanOf(key, end []byte) span {
	lo, hi, single := kv.Bounds(key, end)
	if single {
		return keySpan(key)
	}
	return span{string(lo), string(hi)}
}

// spansOf returns the disjoint spans of some prefixes in their order, or the span of all keys.
func spansOf(prefixes []string) (all []span) {
	if len(prefixes) == 0 || slices.Contains(prefixes, "") {
		return []span{{lo: "\x00"}}
	}
	for _, p := range slices.Sorted(slices.Values(prefixes)) {
		s := spanOf([]byte(p), []byte(clientv3.GetPrefixRangeEnd(p)))
		if !slices.ContainsFunc(all, s.within) {
			all = append(all, s)
		}
	}
	return all
}

func (s span) has(key []byte) bool { return string(key) >= s.lo && (s.hi == "" || string(key) < s.hi) }

// endsAfter reports whether s continues beyond a lower bound.
func (s span) endsAfter(lo string) bool { return s.hi == "" || s.hi > lo }

func (s span) within(o span) bool {
	return s.lo >= o.lo && (o.hi == "" || (s.hi != "" && s.hi <= o.hi))
}

func (s span) empty() bool { return !s.endsAfter(s.lo) }

func (s span) single() bool { return len(s.hi) == len(s.lo)+1 && s.hi == s.lo+"\x00" }

// pages stands for all ranges that end where s does, as the pages of one list do.
func (s span) pages() span { return span{hi: s.hi} }

// request returns the request for all keys of s.
func (s span) request(revision int64) *etcdserverpb.RangeRequest {
	r := &etcdserverpb.RangeRequest{Key: []byte(s.lo), Revision: revision, Serializable: true}
	if !s.single() {
		r.RangeEnd = []byte(cmp.Or(s.hi, "\x00"))
	}
	return r
}
